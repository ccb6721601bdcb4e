// Gives the tarballs and Debian packages of `npm run package` their version.
import { execFileSync } from "node:child_process";
import { existsSync } from "node:fs";
import { join } from "node:path";

/** The version counts commits, so that dpkg sees each build as an update. Uncommitted changes add a timestamp. */
export function packageVersion(project, release, note) {
  const git = (...args) => execFileSync("git", args, { cwd: project, encoding: "utf8", stdio: "pipe" }).trim();
  const version = release.replace("-", "~");
  // In a source archive, Git would find the history of any repository around it.
  if (!existsSync(join(project, ".git")) || git("rev-parse", "--is-shallow-repository") !== "false") {
    note(
      `Without the full Git history, the version is ${version}. dpkg sorts it below a full clone's ${version}+COMMITS`,
    );
    return version;
  }
  const timestamp = git("status", "--porcelain") === "" ? "" : `.${Math.floor(Date.now() / 1_000)}`;
  return `${version}+${git("rev-list", "--count", "HEAD")}${timestamp}`;
}
