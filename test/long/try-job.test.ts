/**
 * Runs the commands of "Try the job on one machine" in docs/how-to/install-as-nomad-job.md verbatim, with the tarball
 * of `npm run package`.
 */
import { type ChildProcess, execFile } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { builtProject, plainEnvironment, startCli } from "../harness/built-cli.js";
import { eventually } from "../harness/cluster.js";
import { missing, notRoot, testUnless } from "../harness/needs.js";

const run = promisify(execFile);
const project = builtProject();
let dev: ChildProcess | undefined;

afterAll(async () => {
  if (dev?.kill("SIGINT") === true) await once(dev, "close");
}, 60_000);

testUnless(notRoot ?? missing("/usr/bin/python3") ?? (process.arch === "x64" ? null : "needs x64"))(
  "dev --try-job: the manual's lines run the tarball on node-3, which is then pinned and reads Nomad",
  async () => {
    await run(process.execPath, ["scripts/package.mjs"], { cwd: project });
    let said = "";
    dev = startCli(["dev", "--try-job"]);
    for (const stream of [dev.stdout, dev.stderr]) stream?.on("data", (data: Buffer) => (said += data.toString()));
    await eventually(() => expect(said).toMatch(/^(?=[^]*job\.env\n)[^]*Ctrl-C stops/), { timeoutMs: 600_000 });
    const manual = readFileSync(join(project, "docs/how-to/install-as-nomad-job.md"), "utf8");
    const [, lines = ""] = /^# \. \S+job\.env\n([^]*?)```/m.exec(manual) ?? [];
    const script = [
      "trap 'kill %1' EXIT",
      ...said.split("\n").filter((line) => /^ {2}(export |\. )/.test(line)),
      lines.replaceAll(/^# /gm, ""),
      // Only a sidecar that reads its Nomad client knows the driver.
      "for _ in $(seq 60); do node bin/run.js cluster metrics --format=table | grep '^node-3 .*exec' && exit; sleep 2; done",
      "nomad alloc logs -stderr -job hypercore-ibrl; exit 1",
    ];
    const { stdout } = await run("bash", ["-ec", script.join("\n")], { cwd: project, env: plainEnvironment({}) });
    expect(stdout).toMatch(/^node-3 .* pinned /m);
  },
  1_800_000,
);
