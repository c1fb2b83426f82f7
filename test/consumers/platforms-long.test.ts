/** The smoke test of each platform. `npm run platforms` turns the same checks into a table. */
import { after, test } from "node:test";
import { pack } from "./packed.ts";
import { PARTS, PLATFORMS, Project } from "./platforms.ts";

const packed = await pack();
after(() => packed.remove());

for (const platform of PLATFORMS) {
  test(`${platform.name}, ${platform.evidence}`, async (t) => {
    const project = await Project.create(platform, packed.holdfast);
    t.after(() => project.remove());
    for (const part of PARTS) await t.test(part, () => project.check(part));
  });
}
