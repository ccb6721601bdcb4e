/** Runs a sidecar of the local cluster as a Nomad job, with `dev --job` and by hand with `dev --try-job`. */
import { type ChildProcess, execFile } from "node:child_process";
import { once } from "node:events";
import { promisify } from "node:util";
import { builtProject, plainEnvironment, startCli } from "../harness/built-cli.js";
import { eventually } from "../harness/cluster.js";
import { missing, notRoot, testUnless } from "../harness/needs.js";

const run = promisify(execFile);
const project = builtProject();
let dev: ChildProcess | undefined;

afterEach(async () => {
  if (dev?.kill("SIGINT") === true) await once(dev, "close");
}, 60_000);

const BY_HAND = [
  "trap 'kill %1' EXIT",
  "python3 -m http.server --bind 127.0.0.1 --directory packages 8099 &",
  "set -- $(cat packages/SHA256SUMS)",
  "nomad job run -var tarball_sha256=$1 -var tarball_url=http://127.0.0.1:8099/$2 nomad/sidecar.nomad.hcl",
];

testUnless(notRoot ?? missing("/usr/bin/python3") ?? (process.arch === "x64" ? null : "needs x64")).each([
  "--job",
  "--try-job",
])(
  "dev %s: the job runs on node-3, which is then pinned and reads Nomad",
  async (flag) => {
    const isByHand = flag === "--try-job";
    if (isByHand) await run(process.execPath, ["scripts/package.mjs", "--tarball"], { cwd: project });
    let said = "";
    dev = startCli(["dev", flag]);
    for (const stream of [dev.stdout, dev.stderr]) stream?.on("data", (data: Buffer) => (said += data.toString()));
    await eventually(() => expect(said).toMatch(/^(?=[^]*job\.env\n)[^]*Ctrl-C stops/), { timeoutMs: 600_000 });
    const script = [
      ...said.split("\n").filter((line) => /^ {2}(export |\. |nomad )/.test(line)),
      ...(isByHand ? BY_HAND : []),
      // Only a sidecar that reads its Nomad client knows the driver.
      "for _ in $(seq 60); do node bin/run.js cluster metrics --format=table | grep '^node-3 .*exec' && exit; sleep 2; done",
      "nomad alloc logs -stderr -job hypercore-ibrl; exit 1",
    ];
    const { stdout } = await run("bash", ["-ec", script.join("\n")], { cwd: project, env: plainEnvironment({}) });
    expect(stdout).toMatch(/^node-3 .* pinned /m);
  },
  1_800_000,
);
