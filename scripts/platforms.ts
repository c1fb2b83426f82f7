/** `npm run platforms`: runs the smoke test on each platform and writes the results to the documentation. Needs Linux and Wine. */
import { pack } from "../test/consumers/packed.ts";
import { PARTS, PLATFORMS, Project } from "../test/consumers/platforms.ts";
import { writeTable } from "./platform-page.ts";

const packed = await pack();
try {
  const rows: string[] = [];
  for (const platform of PLATFORMS) {
    const project = await Project.create(platform, packed.holdfast);
    const cells = [platform.name];
    for (const part of PARTS) {
      try {
        await project.check(part);
        cells.push(platform.evidence);
      } catch (error) {
        console.error(platform.name, part, error);
        cells.push("**fails**");
        process.exitCode = 1;
      }
    }
    await project.remove();
    rows.push(`| ${cells.join(" | ")} |`);
    console.log(rows.at(-1));
  }
  await writeTable("platforms", ["Platform", ...PARTS], rows);
} finally {
  packed.remove();
}
