/** Runs a cluster on the Node.js that clients get, which is older than the one that runs all other tests. */
import { execFile } from "node:child_process";
import { join } from "node:path";
import { promisify } from "node:util";
import { downloadNodeJs, type NodeArchitecture } from "../../src/cli/install/node-js.js";
import { builtProject, plainEnvironment } from "../harness/built-cli.js";
import { notLinux, testUnless } from "../harness/needs.js";
import { tempDir } from "../harness/temp-dir.js";

const run = promisify(execFile);

testUnless(notLinux)(
  "the pinned Node.js runs sidecars that publish their measurements",
  async () => {
    const directory = tempDir("ibrl-packed-node-");
    await run("tar", ["-xzf", await downloadNodeJs(process.arch as NodeArchitecture, directory)], { cwd: directory });
    // `dev` starts its sidecars with its own Node.js.
    const command = [join(builtProject(), "bin/run.js"), "dev", "--once"];
    const { stdout } = await run(join(directory, "package/bin/node"), command, { env: plainEnvironment() });
    expect(stdout.match(/Beacon ID: +[\da-f]{16}\n +Latency: +[\d.]+ ms\n/g)).toHaveLength(3);
  },
  600_000,
);
