/** Unpacks a package of another Debian release, without changing the system's packages or apt configuration. */
import { execFile } from "node:child_process";
import { globSync } from "node:fs";
import { mkdir, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";
import { cachedDirectory } from "./cache.ts";
import { temporaryDirectory } from "./exit-cleanup.ts";

const run = promisify(execFile);

const KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg";

/** Returns the directory with the package's files, without its dependencies. */
export async function unpackDebianPackage(name: string, release: string): Promise<string> {
  return await cachedDirectory(`debian-${release}-${name}`, async (directory) => {
    const archive = await findArchive();
    const state = await temporaryDirectory("apt");
    try {
      await run("dpkg-deb", ["--extract", await download(name, release, archive, state.path), directory]);
    } finally {
      await state.remove();
    }
  });
}

/** The label excludes the security archive and other vendors. */
async function findArchive(): Promise<string> {
  const { stdout } = await run("apt-get", ["indextargets", "--format", "$(REPO_URI)", "Label: Debian"]);
  const [archive] = /^\S+/.exec(stdout) ?? [];
  if (archive === undefined) throw new Error("apt lists no Debian archive; on Debian, run `apt-get update`");
  return archive;
}

async function download(name: string, release: string, archive: string, state: string): Promise<string> {
  await mkdir(join(state, "lists/partial"), { recursive: true });
  await writeFile(
    join(state, "sources.list"),
    `deb [signed-by=${KEYRING} target=Packages] ${archive} ${release} main\n`,
  );
  // The system's proxy settings still apply. Its hooks are cleared, because they refresh caches elsewhere.
  const settings = `
    Dir::Etc::sourcelist "${state}/sources.list";
    Dir::Etc::sourceparts "-";
    Dir::State::lists "${state}/lists";
    Dir::Cache "${state}";
    #clear APT::Update;
    #clear APT::Default-Release;
  `;
  await writeFile(join(state, "apt.conf"), settings);
  await run("apt-get", ["-c", "apt.conf", "--error-on=any", "update"], { cwd: state });
  await run("apt-get", ["-c", "apt.conf", "download", `${name}/${release}`], { cwd: state });
  const [file = `${name}.deb`] = globSync("*.deb", { cwd: state });
  return join(state, file);
}
