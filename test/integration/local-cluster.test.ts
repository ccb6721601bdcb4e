/** Tests the local cluster on real agents: both kinds of addressing, injected faults and cleanup. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { connect, createServer } from "node:net";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { killNode } from "../../src/dev/faults/disturb-node.js";
import type { LocalCluster } from "../../src/dev/local-cluster.js";
import { defaultAddressing, nodeEndpoints } from "../../src/dev/ports.js";
import { RunFolder } from "../../src/dev/run-folder.js";
import { plainEnvironment } from "../harness/built-cli.js";
import {
  eventually,
  quiet,
  startTestCluster,
  stopTestCluster,
  TEST_FIRST_SHIFT,
  testRunFolder,
} from "../harness/cluster.js";
import { testUnless } from "../harness/needs.js";
import { NamespaceNetwork, whyNoNamespaces } from "../harness/netns.js";
import { nomadJob } from "../harness/nomad-job.js";

interface Check {
  CheckID: string;
  Status: string;
}

let cluster: LocalCluster | undefined;

afterEach(async () => {
  await stopTestCluster(cluster);
  cluster = undefined;
});

const healthOf = async (from: LocalCluster, name: string): Promise<string | undefined> =>
  (await from.nodes[0]?.consul.getJson<Check[]>(`/v1/health/node/${name}`))?.find(
    ({ CheckID }) => CheckID === "serfHealth",
  )?.Status;

/** Rejects if nothing listens on the port. */
async function connected(port: number, address: string): Promise<void> {
  const socket = connect(port, address);
  try {
    await once(socket, "connect");
  } finally {
    socket.destroy();
  }
}

const ADDRESSINGS = defaultAddressing() === "addresses" ? (["addresses", "ports"] as const) : (["ports"] as const);

it.each(ADDRESSINGS)(
  "local cluster: three agents with separate %s form one cluster, and stopping it leaves nothing",
  async (addressing) => {
    cluster = await startTestCluster({ sidecars: false, addressing });
    const nodes = await cluster.nodes[2]?.consul.getJson<{ Node: string; Address: string }[]>("/v1/catalog/nodes");
    const addresses =
      addressing === "addresses" ? ["127.0.0.1", "127.0.0.2", "127.0.0.3"] : ["127.0.0.1", "127.0.0.1", "127.0.0.1"];
    expect(nodes?.map(({ Node, Address }) => [Node, Address])).toEqual(
      addresses.map((address, i) => [`node-${i + 1}`, address]),
    );
    expect(cluster.survivors()).toHaveLength(3);
    expect(cluster.environment()["CONSUL_HTTP_ADDR"]).toContain(cluster.nodes[0]?.consul.httpAddr);

    await cluster.stop();
    expect(cluster.survivors()).toEqual([]);
    expect(existsSync(cluster.folder)).toBe(false);
    for (const { consul } of cluster.nodes) await consul.exited;
  },
);

it("local cluster: shifts all ports if one is taken, and leaves its listener alone", async () => {
  const firstShift = TEST_FIRST_SHIFT + 5; // No other test cluster tries this set of ports first.
  const [node] = nodeEndpoints(1, "ports", firstShift);
  const other = createServer((socket) => socket.end("not Consul")).listen(node?.ports.consulHttp, "127.0.0.1");
  await once(other, "listening");
  cluster = await startTestCluster({ nodes: 1, sidecars: false, addressing: "ports", firstShift });
  expect(cluster.shift).toBeGreaterThan(firstShift);
  expect(cluster.busyAddresses).toContain(`127.0.0.1:${node?.ports.consulHttp}`);
  expect(other.listening).toBe(true);
  other.close();
});

it.each([false, true])("local cluster: offers no bridge, and calls Docker only if asked (%s)", async (isAsked) => {
  const folder = testRunFolder();
  const socket = join(folder.path, "docker.sock");
  let calls = 0;
  const engine = createServer((connection) => {
    calls += 1;
    connection.destroy();
  }).listen(socket);
  try {
    const env = plainEnvironment({ DOCKER_HOST: `unix://${socket}` });
    cluster = await startTestCluster({ nodes: 1, nomad: true, env, drivers: isAsked ? ["docker"] : [] });
    const nomad = cluster.nodes[0]!.nomad!;
    const [{ Drivers, NodeResources }] =
      await nomad.getJson<[{ Drivers: object; NodeResources: { Networks: { Mode: string }[] } }]>(
        "/v1/nodes?resources=true",
      );
    expect(Object.keys(Drivers).sort()).toEqual([...(isAsked ? ["docker"] : []), "exec", "raw_exec"]);
    expect(new Set(NodeResources.Networks.map(({ Mode }) => Mode))).toEqual(new Set(["host"]));
    expect(calls > 0).toBe(isAsked);
  } finally {
    engine.close();
    await folder.remove();
  }
});

it("local cluster: two clusters at once do not see each other", async () => {
  cluster = await startTestCluster({ nodes: 1, sidecars: false });
  const second = await startTestCluster({ nodes: 1, sidecars: false, nodeName: () => "other" });
  for (const one of [cluster, second]) {
    expect(await one.nodes[0]?.consul.getJson<object[]>("/v1/agent/members")).toHaveLength(1);
  }
  await stopTestCluster(second);
});

it("local cluster: fails with the agent's own error if it refuses its configuration, and leaves nothing", async () => {
  const starting = startTestCluster({
    nodes: 2,
    sidecars: false,
    consulConfig: (i) => (i === 1 ? { log_level: "loud" } : {}),
  });
  await expect(starting).rejects.toMatchObject({ code: "process-exited", message: expect.stringContaining("loud") });
  expect(await RunFolder.cleanStale("hypercore-test")).toEqual([]);
});

it("local cluster: an abort during the start rejects with AbortError", async () => {
  const abort = new AbortController();
  const starting = startTestCluster({
    sidecars: false,
    signal: abort.signal,
    consulConfig: () => ({ retry_join: [], bootstrap_expect: 3, server: true }),
  });
  setTimeout(() => abort.abort(), 1_000);
  await expect(starting).rejects.toMatchObject({ name: "AbortError" });
});

it("local cluster: elects a new leader if the leader is killed, and the old one rejoins with its data", async () => {
  cluster = await startTestCluster({ servers: 3, sidecars: false });
  const leaderSeenBy = (i: number): Promise<string | undefined> | undefined =>
    cluster?.nodes[i]?.consul.getJson<string>("/v1/status/leader");
  const old = await leaderSeenBy(0);
  const leader = cluster.nodes.find(({ address, ports }) => old === `${address}:${ports.consulRpc}`);
  const other = cluster.nodes.find((node) => node !== leader);
  leader?.consul.kill("SIGKILL");
  await eventually(async () => {
    const now = await leaderSeenBy(other?.index ?? 0);
    expect(now).not.toBe("");
    expect(now).not.toBe(old);
  });
  await leader?.consul.restart();
  await eventually(async () => expect(await leader?.consul.getJson<string[]>("/v1/status/peers")).toHaveLength(3));
});

it("local cluster: an agent can be paused, resumed, and restarted without its data", async () => {
  cluster = await startTestCluster({ nodes: 2, sidecars: false });
  const agent = cluster.nodes[1]?.consul;
  agent?.pause();
  await eventually(async () => expect(await healthOf(cluster as LocalCluster, "node-2")).toBe("critical"));
  agent?.resume();
  await eventually(async () => expect(await healthOf(cluster as LocalCluster, "node-2")).toBe("passing"), {
    timeoutMs: 60_000,
  });
  const idOf = async (): Promise<string | undefined> =>
    (await agent?.getJson<{ Config: { NodeID: string } }>("/v1/agent/self"))?.Config.NodeID;
  const before = await idOf();
  await agent?.restart({ wipe: true });
  expect(await idOf()).not.toBe(before);
});

const DRIVERS = process.geteuid?.() === 0 && process.platform === "linux" ? ["raw_exec", "exec"] : ["raw_exec"];

it("killNode: ends the node's Nomad tasks too, and reports the death once", async () => {
  // The prefix is unique, so that a node name cannot match another test's cluster.
  const folderPrefix = "hypercore-kill-test";
  cluster = await startTestCluster({ nodes: 2, sidecars: false, nomad: true, folderPrefix });
  const nomad = cluster.nodes[0]?.nomad;
  for (const driver of DRIVERS) {
    for (const node of ["node-1", "node-2"]) {
      const Constraints = [{ LTarget: "${attr.unique.consul.name}", RTarget: node, Operand: "=" }];
      const task = { Driver: driver, Resources: { CPU: 20, MemoryMB: 64 } };
      const Job = nomadJob(`${driver}-${node}`, ["/usr/bin/sleep", "600"], { job: { Constraints }, task });
      const answer = await fetch(`${nomad?.httpUrl}/v1/jobs`, { method: "POST", body: JSON.stringify({ Job }) });
      expect(answer.status).toBe(200);
    }
  }
  await eventually(async () => {
    const allocations = await nomad?.getJson<{ ClientStatus: string }[]>("/v1/allocations");
    expect(allocations?.map(({ ClientStatus }) => ClientStatus)).toEqual(DRIVERS.flatMap(() => ["running", "running"]));
  });
  // A node has two agents and three processes per task: Nomad's log collector, its executor and the task.
  const processesPerNode = 2 + 3 * DRIVERS.length;
  expect(cluster.survivors()).toHaveLength(2 * processesPerNode);

  const deaths: string[][] = [];
  cluster.onUnexpectedExit(({ node, ended }) =>
    deaths.push([node.name, ...ended.map(({ service }) => service.name).sort()]),
  );
  expect(killNode("node-2", folderPrefix)).toHaveLength(processesPerNode);
  await eventually(() => expect(cluster?.survivors()).toHaveLength(processesPerNode));
  // /proc shows the exit before Node.js reports it.
  await eventually(() => expect(cluster?.nodes.map(({ nomad }) => nomad?.running)).toEqual([true, false]));
  await eventually(() => expect(deaths).toEqual([["node-2", "consul node-2", "nomad node-2"]]));
  await stopTestCluster(cluster);
  await sleep(1_000); // A death would have been reported within this time.
  expect(deaths).toHaveLength(1);
});

it("addNomad: adds Nomad to a running cluster, except on a dead node", async () => {
  cluster = await startTestCluster({ servers: 3, sidecars: false, nomad: "later" });
  expect(cluster.nodes.map(({ nomad }) => nomad)).toEqual([null, null, null]);
  const [, , lost] = cluster.nodes;
  lost?.consul.kill("SIGKILL");
  await lost?.consul.exited;
  expect(await cluster.addNomad(quiet)).toMatchObject({ name: "nomad" });
  expect(cluster.nodes.map(({ nomad }) => nomad?.running)).toEqual([true, true, undefined]);
});

it("addNomad: is aborted and leaves nothing if the cluster is stopped meanwhile", async () => {
  cluster = await startTestCluster({ nodes: 1, sidecars: false, nomad: "later" });
  const joining = cluster.addNomad(quiet);
  const ended = expect(joining).rejects.toMatchObject({ name: "AbortError" });
  await eventually(() => expect(cluster?.survivors().length).toBeGreaterThan(1));
  await stopTestCluster(cluster);
  await ended;
});

it("killNode: refuses a name that no running cluster has", () => {
  for (const name of ["node-9", "..", ""]) {
    expect(() => killNode(name, "hypercore-kill-test")).toThrow(expect.objectContaining({ code: "bad-option" }));
  }
});

it("RunFolder.cleanStale: removes the cluster of a run that was killed with SIGKILL", async () => {
  const module = join(import.meta.dirname, "..", "harness", "cluster.js");
  const script = `
    const { startTestCluster } = await import(${JSON.stringify(module)});
    const cluster = await startTestCluster({ nodes: 1, sidecars: false });
    console.log(JSON.stringify([cluster.folder, cluster.nodes[0].consul.address, cluster.nodes[0].ports.consulHttp]));
    setInterval(() => {}, 1000);`;
  const owner = spawn(process.execPath, ["--input-type=module", "-e", script], {
    stdio: ["ignore", "pipe", "inherit"],
  });
  const [line] = (await once(owner.stdout, "data")) as [Buffer];
  const [folder, address, port] = JSON.parse(line.toString()) as [string, string, number];
  const exited = once(owner, "exit");
  owner.kill("SIGKILL");
  await exited;
  await expect(connected(port, address)).resolves.toBeUndefined(); // The agent outlives its owner.

  expect(await RunFolder.cleanStale("hypercore-test")).toContain(folder);
  await expect(connected(port, address)).rejects.toThrow("ECONNREFUSED");
  expect(existsSync(folder)).toBe(false);
});

testUnless(await whyNoNamespaces("iptables", "tc"))(
  "NamespaceNetwork: cuts a node off, heals it, and applies a rate limit and loss",
  async () => {
    const network = await NamespaceNetwork.create(2, testRunFolder());
    try {
      cluster = await startTestCluster({
        nodes: 2,
        sidecars: false,
        placement: (i) => network.nodes[i]?.placement ?? { address: "" },
      });
      const second = network.nodes[1];
      await second?.cut();
      await eventually(async () => expect(await healthOf(cluster as LocalCluster, "node-2")).toBe("critical"));
      await second?.heal();
      await eventually(async () => expect(await healthOf(cluster as LocalCluster, "node-2")).toBe("passing"), {
        timeoutMs: 60_000,
      });
      await second?.limitOutgoing(10_000_000);
      expect(await second?.exec("tc", "qdisc", "show", "dev", "eth0")).toContain("tbf");
      await second?.loseIncoming(0.25);
      expect(await second?.exec("iptables", "-S", "INPUT")).toContain("0.25");
    } finally {
      await stopTestCluster(cluster);
      await network.remove();
    }
  },
);
