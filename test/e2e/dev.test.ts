/**
 * `hypercore dev` as a user runs it: a node is killed, the leader's own, and what the guide says to type goes on
 * working.
 */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { finished, type Finished, plainEnvironment, runCli, startCli } from "../harness/built-cli.js";
import { eventually } from "../harness/cluster.js";

const TEST_MS = 600_000; // the programs may have to be built first
let dev: ChildProcess | undefined;
let said = "";

afterAll(async () => {
  if (dev === undefined || dev.exitCode !== null) return;
  const closed = once(dev, "close");
  dev.kill("SIGINT");
  await closed;
});

/** Pasted into the shell in which every line was pasted that `dev` said to export. */
async function pasted(line: string): Promise<Finished> {
  const exports = said.split("\n").filter((text) => text.startsWith("  export "));
  return finished(
    spawn("sh", ["-c", [...exports, line].join("\n")], { env: plainEnvironment(), stdio: ["ignore", "pipe", "pipe"] }),
  );
}

/** What it said to type that begins so, by its own name for the program. */
function suggested(command: string): string {
  const line = said.split("\n").find((text) => text.startsWith("  ") && text.includes(` ${command}`));
  return line?.trim() ?? `nothing with ${command}`;
}

async function ask<T>(address: string, path: string, body?: object): Promise<T> {
  const answer = await fetch(
    `http://${address}${path}`,
    body === undefined ? {} : { method: "POST", body: JSON.stringify(body) },
  );
  expect(answer.status).toBe(200);
  return (await answer.json()) as T;
}

test(
  "the node of both leaders is killed, then a sidecar alone: listing, failover and logs go on; the node starts again; nothing is left, and Node warned of nothing",
  async () => {
    dev = startCli(["dev"], { IBRL_CAPABILITIES: "tried" });
    for (const stream of [dev.stdout, dev.stderr]) stream?.on("data", (data: Buffer) => (said += data.toString()));
    await eventually(
      () => {
        expect([dev?.exitCode, said]).toEqual([null, expect.stringContaining("Ctrl-C stops the cluster")]);
        expect([dev?.exitCode, said]).toEqual([null, expect.stringMatching(/Nomad \S+ is ready/)]);
      },
      { timeoutMs: TEST_MS },
    );
    expect(said).toMatch(/^NODE +LATENCY .*\nnode-1 .*\nnode-2 .*\nnode-3 /m);
    const { stdout: moreCommands } = await pasted(suggested("cat"));
    said += moreCommands;
    expect((await pasted(suggested("cluster metrics"))).stdout).toMatch(/Capabilities:.* tried/); // the user's own setting
    const folder = /Logs and state: +(.+)/.exec(said)?.[1] ?? "";
    const settings = <T>(node: string, agent: string) =>
      JSON.parse(readFileSync(join(folder, node, agent, "config.json"), "utf8")) as T;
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
    expect(said.includes("Nomad's web UI")).toBe(!page.includes("not available in this binary"));

    // Consul's leader goes to where Nomad's is, and so does the work.
    const nomadLeader = await ask<string>(nomad, "/v1/status/leader");
    const leader = nodes.find(({ nomadRpc }) => nomadRpc === nomadLeader);
    const { Servers: servers } = await ask<{ Servers: { ID: string; Address: string; Leader: boolean }[] }>(
      consul,
      "/v1/operator/raft/configuration",
    );
    expect(servers).toHaveLength(3);
    const next = servers.find(({ Address }) => Address === leader?.consulRpc);
    if (next?.Leader === false) await ask(consul, `/v1/operator/raft/transfer-leader?id=${next.ID}`, {});
    const others = (await ask<{ ID: string; Name: string }[]>(nomad, "/v1/nodes")).filter(
      ({ Name }) => Name !== leader?.name,
    );
    const takeWork = (Eligibility: string) =>
      Promise.all(others.map(({ ID }) => ask(nomad, `/v1/node/${ID}/eligibility`, { Eligibility })));
    await takeWork("ineligible");
    const { stdout: spawned, stderr: refusal } = await pasted(suggested("cluster spawn"));
    expect([refusal, spawned]).toEqual(["", expect.stringMatching(new RegExp(`Node: +${leader?.name ?? ""}\n`))]);
    const id = /Workload: +(\S+)/.exec(spawned)?.[1] ?? "";
    await takeWork("eligible");

    const name = leader?.name ?? "";
    expect((await runCli(["dev", "--kill", join(folder, name)])).stdout).toMatch(/: killed \d+ processes/);
    await eventually(() => expect(said).toContain(`${name} is dead`));

    const [asked, last] = nodes.filter((node) => node !== leader);
    const { children } = JSON.parse(readFileSync(join(folder, "run.json"), "utf8")) as {
      children: { pid: number; command: string }[];
    };
    process.kill(
      children.find(({ command }) => command.includes(`${folder}/${asked?.name ?? ""}/sidecar/`))?.pid ?? NaN,
      "SIGKILL",
    );
    await eventually(() =>
      expect(said).toMatch(
        new RegExp(`sidecar ${asked?.name ?? ""} ended unexpectedly by SIGKILL.*\n.*To ask ${last?.name ?? ""}`),
      ),
    );

    await eventually(
      async () => {
        const { nodes: listed } = JSON.parse((await pasted(`${suggested("cluster list")} --json`)).stdout) as {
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
    expect((await pasted(`${suggested("cluster list").replace(" list", " logs")} --id ${id}`)).stdout).toMatch(
      /\d\d:\d\d:\d\d/,
    );

    const start = async () => (await runCli(["dev", "--start", join(folder, name)])).stdout;
    expect(await start()).toContain(`${name} runs again`);
    expect(await start()).toContain(`${name} runs already`);
    await eventually(async () =>
      expect(JSON.parse((await pasted(`${suggested("cluster list")} --json`)).stdout)).toMatchObject({
        nodes: expect.arrayContaining([expect.objectContaining({ node: name, alive: true })]) as unknown,
      }),
    );

    const ended = once(dev, "close");
    dev.kill("SIGINT");
    expect(await ended).toEqual([0, null]);
    expect(existsSync(folder)).toBe(false);
    expect(said).not.toMatch(/Warning/);
  },
  TEST_MS,
);

test.each([
  ["--fault large-packets", "--fault needs a node"],
  ["--fault cables node-1", "one of: large-packets, some-paths"],
  ["node-1", 'Unexpected argument "node-1"'],
])("dev %s is refused, and starts no cluster", async (words, message) => {
  const { code, stdout, stderr } = await runCli(["dev", ...words.split(" ")]);
  expect([code, stdout, stderr]).toEqual([2, "", expect.stringContaining(message)]);
});

test.each(["--kill", "--start", "--slow", "--lossy", "--fault=some-paths"])(
  "%s of a node that no cluster has says only that",
  async (flag) => {
    const { code, stdout, stderr } = await runCli(["dev", flag, "no-such-node"]);
    expect([code, stdout]).toEqual([2, ""]);
    expect(stderr).toContain("None of your running local clusters has a node");
  },
);
