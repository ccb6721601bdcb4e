/** Runs commands on a host without agents, which has only the address of another host's Consul. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { finished, plainEnvironment } from "../harness/built-cli.js";
import { eventually } from "../harness/cluster.js";
import { saveLogs } from "../harness/kept-logs.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { testUnless } from "../harness/needs.js";

const test = testUnless(whyNoLab);
const TIMEOUT_MS = 240_000;
let lab: Lab;
let node: Host;
let laptop: Host;

beforeAll(async () => {
  lab = await Lab.start(1, { spare: 1, consul: { client_addr: "0.0.0.0" } });
  [node, laptop] = lab.hosts as [Host, Host];
  laptop.env["CONSUL_HTTP_ADDR"] = `${node.address}:8500`;
}, TIMEOUT_MS);
afterAll(() => lab?.end(), TIMEOUT_MS);

const run = (host: Host, command: string, ...variables: string[]) =>
  host.exec("env", ...variables, process.execPath, `${host.project}/bin/run.js`, ...command.split(" "));
const NO_SIDECAR = { code: 1, stderr: expect.stringContaining("no sidecar answers") as string };
/** There is one command for each way in which the code calls a sidecar. */
const COMMANDS_THAT_CAN_CALL_A_SIDECAR = [
  "cluster faults --fail-on=bad",
  "cluster list --strict",
  "cluster logs web --follow",
  "cluster run --image-ref=backup:2",
  "cluster spawn --image-ref=nginx:1.27 --policy=stored-one",
  "cluster stop web",
  "cluster usage web",
  "policy rank cost-optimized --record",
  "policy remove stored-one",
  "probe 127.0.0.1 --count=1",
  "probe 127.0.0.1 --scan",
  "trust attest",
];

test(
  "reading commands: read Consul, and do not mention the missing sidecar",
  async () => {
    for (const command of ["cluster metrics --json", "cluster top", "policy rank cost-optimized --job web"]) {
      const { stdout, stderr } = await run(laptop, command);
      expect(stdout).toContain(node.name);
      expect(stderr).not.toContain("127.0.0.1:8000");
    }
  },
  TIMEOUT_MS,
);

test(
  "all commands: do not connect to another program that has the sidecar's default port",
  async () => {
    const script = `require("net").createServer((socket) => { console.log("connection"); socket.destroy(); })
      .listen(8000, "127.0.0.1", () => console.log("listening"))`;
    const [program = "", ...args] = [...laptop.space.prefix, process.execPath, "-e", script];
    const stranger = spawn(program, args);
    const listening = once(stranger.stdout, "data");
    const ended = finished(stranger);
    try {
      await listening;
      for (const command of COMMANDS_THAT_CAN_CALL_A_SIDECAR) await run(laptop, command, "NOMAD_TOKEN=example");
    } finally {
      stranger.kill();
    }
    expect((await ended).stdout).toBe("listening\n");
  },
  TIMEOUT_MS,
);

test(
  "reading commands: fail if a sidecar is named, or if the command is a check",
  async () => {
    for (const flag of ["--strict", "--fail-on=bad"])
      expect(await run(laptop, `cluster metrics ${flag}`)).toMatchObject({
        code: 1,
        stderr: expect.stringContaining("add --consul") as string,
      });
    expect(await run(laptop, "cluster metrics --grpc-addr=127.0.0.1:8000")).toMatchObject(NO_SIDECAR);
    expect(await run(laptop, "cluster list", "IBRL_GRPC_ADDR=127.0.0.1:8000")).toMatchObject(NO_SIDECAR);
  },
  TIMEOUT_MS,
);

test(
  "commands that need a node: name the task to run them in",
  async () => {
    for (const command of [
      "trust attest",
      "notify test",
      "identity show --state-dir=/nonexistent",
      "cluster stop web",
    ]) {
      const words = command.split(" ").slice(0, 2).join(" ");
      expect((await run(laptop, command)).stderr).toContain(`nomad alloc exec ALLOC /local/hypercore ${words}`);
    }
  },
  TIMEOUT_MS,
);

test(
  "commands beside `hypercore dev`: a read warns, and a change needs a flag",
  async () => {
    const put = `policy put ${laptop.project}/nomad/policies/balanced.json`;
    const [program = "", ...args] = [...lab.space(1).prefix, process.execPath, `${laptop.project}/bin/run.js`];
    const dev = spawn(program, [...args, "dev", "--nodes=1", "--no-nomad"], { env: plainEnvironment() });
    const ended = finished(dev);
    try {
      await eventually(
        async () => {
          const { code, stderr } = await run(laptop, "policy list");
          expect({ code, warnings: stderr.match(/reading the local cluster/g)?.length }).toEqual({
            code: 0,
            warnings: 1,
          });
        },
        { timeoutMs: 120_000 },
      );
      for (const command of [put, "policy remove balanced", "policy rank balanced --record", "cluster stop web"]) {
        const { code, stdout } = await run(laptop, `${command} --json`);
        expect({ command, code, stdout }).toEqual({
          command,
          code: 2,
          stdout: expect.stringContaining("Nothing was changed") as string,
        });
      }
      for (const command of [`${put} --consul`, "cluster metrics --grpc-addr=127.0.0.1:8000"])
        expect(await run(laptop, command)).toMatchObject({
          code: 0,
          stderr: expect.not.stringContaining("local cluster") as string,
        });
    } finally {
      await saveLogs();
      dev.kill("SIGINT");
      await ended;
    }
  },
  TIMEOUT_MS,
);

test(
  "commands: warn of a token that leaves the host unencrypted",
  async () => {
    const stop = await run(laptop, `cluster stop web --grpc-addr=${node.address}:8000`, "NOMAD_TOKEN=example");
    expect(stop.stderr).toContain(`warning: NOMAD_TOKEN is sent to ${node.address} unencrypted.`);
    const list = await run(laptop, "cluster list", "CONSUL_HTTP_TOKEN=example");
    expect(list.stderr).toContain(`warning: the Consul token is sent to ${node.address} unencrypted.`);
  },
  TIMEOUT_MS,
);

test(
  "--fail-on: passes with one sidecar, and fails without any",
  async () => {
    expect((await run(laptop, "cluster top --consul --fail-on=bad")).code).toBe(0);
    await node.sidecar.stop();
    for (const command of ["top", "metrics", "faults"])
      await eventually(async () => {
        const { code, stdout } = await run(laptop, `cluster ${command} --consul --fail-on=bad --json`);
        expect([code, stdout]).toEqual([3, expect.stringContaining("The cluster has no sidecars.")]);
      });
  },
  TIMEOUT_MS,
);

test(
  "reading commands: fail on a node whose sidecar is down, also if Consul has the node's own address",
  async () => {
    expect(await run(node, "cluster metrics", `CONSUL_HTTP_ADDR=${node.address}:8500`)).toMatchObject(NO_SIDECAR);
  },
  TIMEOUT_MS,
);
