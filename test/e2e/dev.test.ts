/**
 * Runs `hypercore dev` as a user does. The commands that it suggests must keep working after the node with the Consul
 * and Nomad leaders is killed.
 */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { finished, type Finished, plainEnvironment, runCli, startCli } from "../harness/built-cli.js";
import { eventually } from "../harness/cluster.js";

const TEST_TIMEOUT_MS = 600_000; // Consul and Nomad may have to be built first.
let dev: ChildProcess | undefined;
let devOutput = "";

afterAll(async () => {
  if (dev === undefined || dev.exitCode !== null) return;
  const closed = once(dev, "close");
  dev.kill("SIGINT");
  await closed;
});

/** Runs the line in a shell that has first run every `export` line that `dev` has printed so far. */
async function runInShell(line: string): Promise<Finished> {
  const exports = devOutput.split("\n").filter((text) => text.startsWith("  export "));
  return finished(
    spawn("sh", ["-c", [...exports, line].join("\n")], { env: plainEnvironment(), stdio: ["ignore", "pipe", "pipe"] }),
  );
}

/** Returns the first suggested command line that contains `command`, exactly as `dev` printed it. */
function suggestedCommand(command: string): string {
  const line = devOutput.split("\n").find((text) => text.startsWith("  ") && text.includes(` ${command}`));
  return line?.trim() ?? `nothing with ${command}`;
}

async function requestJson<T>(address: string, path: string, body?: object): Promise<T> {
  const response = await fetch(
    `http://${address}${path}`,
    body === undefined ? {} : { method: "POST", body: JSON.stringify(body) },
  );
  expect(response.status).toBe(200);
  return (await response.json()) as T;
}

test(
  "dev: the suggested commands work after the leaders' node and a sidecar are killed, and Ctrl-C cleans up",
  async () => {
    dev = startCli(["dev"], { IBRL_CAPABILITIES: "tried" });
    for (const stream of [dev.stdout, dev.stderr]) stream?.on("data", (data: Buffer) => (devOutput += data.toString()));
    await eventually(
      () => {
        expect([dev?.exitCode, devOutput]).toEqual([null, expect.stringContaining("Ctrl-C stops the cluster")]);
        expect([dev?.exitCode, devOutput]).toEqual([null, expect.stringMatching(/Nomad \S+ is ready/)]);
      },
      { timeoutMs: TEST_TIMEOUT_MS },
    );
    expect(devOutput).toMatch(/^NODE +LATENCY .*\nnode-1 .*\nnode-2 .*\nnode-3 /m);
    const { stdout: moreCommands } = await runInShell(suggestedCommand("cat"));
    devOutput += moreCommands;
    expect((await runInShell(suggestedCommand("cluster metrics"))).stdout).toMatch(/Capabilities:.* tried/); // The sidecars got IBRL_CAPABILITIES.
    const directory = /Logs and state: +(.+)/.exec(devOutput)?.[1] ?? "";
    const settings = <T>(node: string, agent: string) =>
      JSON.parse(readFileSync(join(directory, node, agent, "config.json"), "utf8")) as T;
    const nodes = ["node-1", "node-2", "node-3"].map((name) => {
      const consul = settings<{ bind_addr: string; ports: { http: number; server: number } }>(name, "consul");
      const nomad = settings<{ ports: { http: number; rpc: number } }>(name, "nomad");
      const at = (port: number): string => `${consul.bind_addr}:${String(port)}`;
      return {
        name,
        consul: at(consul.ports.http),
        consulRpc: at(consul.ports.server),
        nomad: at(nomad.ports.http),
        nomadRpc: at(nomad.ports.rpc),
      };
    });
    const { consul = "", nomad = "" } = nodes[0] ?? {};
    const page = await (await fetch(`http://${nomad}/ui/`)).text();
    expect(devOutput.includes("Nomad's web UI")).toBe(!page.includes("not available in this binary"));

    // The agents encrypt their gossip, and answer the doctor's pings without a complaint.
    // On a busy machine, an agent can miss the deadline of a single handshake.
    await eventually(
      async () => {
        const doctor = await runInShell(`${suggestedCommand("doctor")} --for 4s --json`);
        const answering = { latencyMs: expect.any(Number) as unknown, tcp: "connected" };
        expect(JSON.parse(doctor.stdout)).toMatchObject({
          consul: { gossipKey: "accepted" },
          members: [answering, answering],
          servers: expect.arrayContaining([expect.objectContaining({ of: "consul", result: "connected" })]) as unknown,
          sidecar: { runsOn: expect.arrayContaining(["node-1"]) as unknown },
        });
      },
      { timeoutMs: 90_000 },
    );
    for (const { name } of nodes)
      expect(readFileSync(join(directory, name, "consul/log"), "utf8")).not.toMatch(
        /memberlist: .*(decode|decrypt|unexpected)/i,
      );

    expect(await runInShell(`${suggestedCommand("doctor")} node-1`)).toMatchObject({
      code: 2,
      stderr: expect.stringContaining("node-1 is this node") as unknown,
    });

    const record = suggestedCommand("cluster metrics").replace(
      "cluster metrics",
      "policy rank cost-optimized --record",
    );
    const refused = await runInShell(`IBRL_API_TOKEN_FILE= ${record}`);
    expect(refused).toMatchObject({
      code: 1,
      stderr: expect.stringContaining("token of the local cluster") as unknown,
    });
    const advised = refused.stderr.trimEnd().split("\n").at(-1) ?? "";
    expect(await runInShell(`IBRL_API_TOKEN_FILE= ${advised}`)).toMatchObject({ code: 0 });

    // Consul's leader and the workload move to the node of Nomad's leader, so that one kill hits all three.
    const nomadLeader = await requestJson<string>(nomad, "/v1/status/leader");
    const leader = nodes.find(({ nomadRpc }) => nomadRpc === nomadLeader);
    const { Servers: servers } = await requestJson<{ Servers: { ID: string; Address: string; Leader: boolean }[] }>(
      consul,
      "/v1/operator/raft/configuration",
    );
    expect(servers).toHaveLength(3);
    const next = servers.find(({ Address }) => Address === leader?.consulRpc);
    if (next?.Leader === false) await requestJson(consul, `/v1/operator/raft/transfer-leader?id=${next.ID}`, {});
    const others = (await requestJson<{ ID: string; Name: string }[]>(nomad, "/v1/nodes")).filter(
      ({ Name }) => Name !== leader?.name,
    );
    const setEligibility = (Eligibility: string) =>
      Promise.all(others.map(({ ID }) => requestJson(nomad, `/v1/node/${ID}/eligibility`, { Eligibility })));
    await setEligibility("ineligible");
    const { stdout: spawned, stderr: refusal } = await runInShell(suggestedCommand("cluster spawn"));
    expect([refusal, spawned]).toEqual(["", expect.stringMatching(new RegExp(`Node: +${leader?.name ?? ""}\n`))]);
    const id = /Workload: +(\S+)/.exec(spawned)?.[1] ?? "";
    await setEligibility("eligible");

    const name = leader?.name ?? "";
    expect((await runCli(["dev", "--kill", join(directory, name)])).stdout).toMatch(/: killed \d+ processes/);
    await eventually(() => expect(devOutput).toContain(`${name} is dead`));

    const [asked, last] = nodes.filter((node) => node !== leader);
    const { children } = JSON.parse(readFileSync(join(directory, "run.json"), "utf8")) as {
      children: { pid: number; command: string }[];
    };
    process.kill(
      children.find(({ command }) => command.includes(`${directory}/${asked?.name ?? ""}/sidecar/`))?.pid ?? NaN,
      "SIGKILL",
    );
    await eventually(() =>
      expect(devOutput).toMatch(
        new RegExp(`sidecar ${asked?.name ?? ""} ended unexpectedly by SIGKILL.*\n.*To ask ${last?.name ?? ""}`),
      ),
    );

    await eventually(
      async () => {
        const { nodes: listed } = JSON.parse(
          (await runInShell(`${suggestedCommand("cluster list")} --json`)).stdout,
        ) as {
          nodes: { node: string; alive: boolean; workloads: { job: string; status: string }[] }[];
        };
        expect(listed.find(({ node }) => node === name)).toMatchObject({ alive: false });
        expect(
          listed.filter(
            ({ node, workloads }) =>
              node !== name && workloads.some(({ job, status }) => job === id && status === "running"),
          ),
        ).toHaveLength(1);
      },
      { timeoutMs: 90_000, everyMs: 1_000 },
    );
    expect(
      (await runInShell(`${suggestedCommand("cluster list").replace(" list", " logs")} --id ${id}`)).stdout,
    ).toMatch(/\d\d:\d\d:\d\d/);

    const start = async () => (await runCli(["dev", "--start", join(directory, name)])).stdout;
    expect(await start()).toContain(`${name} runs again`);
    expect(await start()).toContain(`${name} runs already`);
    await eventually(async () =>
      expect(JSON.parse((await runInShell(`${suggestedCommand("cluster list")} --json`)).stdout)).toMatchObject({
        nodes: expect.arrayContaining([expect.objectContaining({ node: name, alive: true })]) as unknown,
      }),
    );

    const ended = once(dev, "close");
    dev.kill("SIGINT");
    expect(await ended).toEqual([0, null]);
    expect(existsSync(directory)).toBe(false);
    expect(devOutput).not.toMatch(/Warning/);
  },
  TEST_TIMEOUT_MS,
);

test.each([
  ["--fault large-packets", "--fault needs a node"],
  ["--fault cables node-1", "one of: large-packets, some-paths"],
  ["--driver docker --no-nomad", "--driver needs Nomad"],
  ["--zones --no-nomad", "--zones needs Nomad"],
  ["--zones --market", "cannot also be provided"],
  ["--failover no-such-cluster", "zones"],
  ["--pass-env IBRL_NOTIFY_URL", "is not set"],
  ["node-1", 'Unexpected argument "node-1"'],
])("dev %s is refused, and starts no cluster", async (words, message) => {
  const { code, stdout, stderr } = await runCli(["dev", ...words.split(" ")]);
  expect([code, stdout, stderr]).toEqual([2, "", expect.stringContaining(message)]);
});

test.each(["--kill", "--start", "--slow", "--lossy", "--fault=some-paths"])(
  "dev %s reports an unknown node and prints nothing else",
  async (flag) => {
    const { code, stdout, stderr } = await runCli(["dev", flag, "no-such-node"]);
    expect([code, stdout]).toEqual([2, ""]);
    expect(stderr).toContain("None of your running local clusters has a node");
  },
);
