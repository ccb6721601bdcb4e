/**
 * Tests on real Consul and Nomad that --nomad-eligibility leaves a node pool and a job with volumes no worse off. The
 * tests are consecutive steps of one scenario of about 10 minutes.
 */
import { execFile } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { connectNomad } from "../../src/agents/nomad/connect.js";
import type { NomadSteering } from "../../src/agents/nomad/steering/calls.js";
import { nomadSettingsFrom } from "../../src/agents/nomad/settings.js";
import { disturbNode } from "../../src/dev/faults/disturb-node.js";
import { type LocalCluster, type LocalNode, withoutClusterVariables } from "../../src/dev/local-cluster.js";
import {
  eventually,
  failureDiagnostics,
  startTestCluster,
  stopTestCluster,
  testRunFolder,
} from "../harness/cluster.js";
import { placementLeader, storedLedger } from "../harness/readers.js";
import { scenario } from "../harness/scenario.js";

const MINUTE_MS = 60_000;
const PREFIX = "hypercore-pools";
/** The second and third node can stand in for each other. The others share only their pool or their datacenter. */
const PLACES = [
  { pool: "default", datacenter: "dc1" },
  { pool: "gpu", datacenter: "dc1" },
  { pool: "gpu", datacenter: "dc1" },
  { pool: "gpu", datacenter: "edge" },
];
/** Each job has these lines in its task group. Node N has only the host volume `data[N]`. */
const JOBS = {
  volume: 'volume "data" {\n type = "host"\n source = "data"\n per_alloc = true\n}',
  disk: "ephemeral_disk {\n sticky = true\n size = 150\n}",
  stateless: "",
};

const jobFile = (name: string, storage: string) => `job "${name}" {
  node_pool = "all"
  meta { ibrl_leave_bad_hosts = "true" }
  update { min_healthy_time = "2s" }
  group "web" {
    count = 2
    constraint { distinct_hosts = true }
    ${storage}
    task "web" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["3600"]
      }
      resources {
        cpu    = 20
        memory = 32
      }
    }
  }
}`;

const scratch = testRunFolder();
const faults = new Map<LocalNode, () => Promise<void>>();
let cluster: LocalCluster;
let calls: NomadSteering;
let victim: LocalNode;
let neighbour: LocalNode;

const node = (index: number) => cluster.nodes[index] as LocalNode;
const inDefaultNamespace = (jobId: string) => ({ namespace: "default", jobId });
const within = <T>(minutes: number, attempt: () => Promise<T>) =>
  eventually(attempt, { timeoutMs: minutes * MINUTE_MS, everyMs: 2_000 });

async function nomad(on: LocalNode, ...args: string[]): Promise<void> {
  const env = { ...withoutClusterVariables(process.env), NOMAD_ADDR: on.nomad?.httpUrl };
  await promisify(execFile)(cluster.nomadBinary?.path ?? "", args, { env });
}

async function nomadNodes() {
  return (
    (await node(0).nomad?.getJson<{ ID: string; Name: string; SchedulingEligibility: string }[]>("/v1/nodes")) ?? []
  );
}

async function ineligible(): Promise<string[]> {
  return (await nomadNodes()).flatMap(({ Name, SchedulingEligibility }) =>
    SchedulingEligibility === "eligible" ? [] : Name,
  );
}

/** Returns the sorted names of the nodes on which the job has a healthy allocation. */
async function nodesOf(job: string): Promise<string[]> {
  const healthy = (await calls.allocations(inDefaultNamespace(job))).filter(
    ({ isLive, wasHealthy }) => isLive && wasHealthy,
  );
  const nodes = (await nomadNodes()).filter(({ ID }) => healthy.some(({ clientId }) => clientId === ID));
  return nodes.map(({ Name }) => Name).sort();
}

async function actions(): Promise<string[]> {
  const ledger = await storedLedger(node(0).consul);
  return ledger.actions.map((action) => `${action.node} ${action.what}: ${action.reason}`);
}

const logLines = (pattern: RegExp) =>
  cluster.nodes
    .flatMap(({ sidecar }) => readFileSync(sidecar?.logFile ?? "", "utf8").split("\n"))
    .filter((line) => pattern.test(line));

function losePackets(on: LocalNode): void {
  const fault = new AbortController();
  const ended = disturbNode(on.name, "lossy", PREFIX, fault.signal);
  faults.set(on, () => (fault.abort(), ended));
}

beforeAll(async () => {
  cluster = await startTestCluster({
    nodes: PLACES.length,
    nomad: true,
    packetFaults: true,
    folderPrefix: PREFIX,
    nomadConfig: (index) => ({
      datacenter: PLACES[index]?.datacenter,
      client: { node_pool: PLACES[index]?.pool, host_volume: [{ [`data[${index}]`]: [{ path: scratch.path }] }] },
    }),
    sidecarArgs: () => ["--nomad-eligibility=on"],
  });
  failureDiagnostics.add(async () => logLines(/eligib|bad host/).join("\n"));
  calls = connectNomad(nomadSettingsFrom({ NOMAD_ADDR: node(0).nomad?.httpUrl })).steering;
  await nomad(node(3), "node", "eligibility", "-self", "-disable");
  for (const [name, storage] of Object.entries(JOBS)) {
    const file = join(scratch.path, `${name}.nomad.hcl`);
    writeFileSync(file, jobFile(name, storage));
    await nomad(node(0), "job", "run", "-detach", file);
    await within(2, async () => expect(await nodesOf(name)).toHaveLength(2));
    // Scaling creates a new job version, which must not keep the older allocations from moving.
    await within(1, () => nomad(node(0), "job", "scale", "-detach", name, "3"));
    await within(2, async () => expect(await nodesOf(name)).toHaveLength(3));
  }
  await nomad(node(3), "node", "eligibility", "-self", "-enable");
  // The victim must not be the leader, because a new leader restarts the timers.
  const leader = await within(1, () => placementLeader(node(0).consul));
  [victim, neighbour] = leader === node(1).name ? [node(2), node(1)] : [node(1), node(2)];
}, 15 * MINUTE_MS);

afterAll(async () => {
  await Promise.allSettled([...faults.values()].map((end) => end()));
  await stopTestCluster(cluster);
  await scratch.remove();
}, 2 * MINUTE_MS);

describe("--nomad-eligibility on, with node pools and volumes", () => {
  const { step } = scenario(null, 12 * MINUTE_MS);

  step("makes a lossy node ineligible although Consul reports it as failed every minute", async () => {
    const consulReports = (status: string) =>
      within(1, async () => {
        const checks = await node(0).consul.getJson<object[]>(`/v1/health/node/${victim.name}`);
        expect(checks).toContainEqual(expect.objectContaining({ CheckID: "serfHealth", Status: status }));
      });
    losePackets(victim);
    for (let turn = 0; turn < 7 && (await ineligible()).length === 0; turn++) {
      await sleep(45_000);
      victim.consul.pause();
      try {
        await consulReports("critical");
        await sleep(7_000);
      } finally {
        victim.consul.resume();
      }
      await consulReports("passing");
    }
    expect(await ineligible()).toEqual([victim.name]);
  });

  step("moves only the job without storage, although one more copy of each job fits", async () => {
    await within(3, async () => expect(await nodesOf("stateless")).toEqual(["node-1", neighbour.name, "node-4"]));
    for (const [name, reason] of [
      ["volume", /is per allocation/],
      ["disk", /ephemeral disk is sticky/],
    ] as const) {
      await within(1, async () => expect(logLines(reason)).not.toEqual([]));
      expect(await calls.planExtraAllocation(await calls.job(inDefaultNamespace(name)), "web")).toEqual([]);
      expect(await nodesOf(name)).toEqual(["node-1", "node-2", "node-3"]);
    }
  });

  step("releases the node while the only other node of its pool and datacenter is drained", async () => {
    await nomad(neighbour, "node", "drain", "-self", "-enable", "-force", "-yes", "-detach");
    await within(1, async () =>
      expect(await actions()).toContain(
        `${victim.name} eligible: No other node of pool gpu in datacenter dc1 can accept work.`,
      ),
    );
    await sleep(20_000);
    expect(await ineligible()).toEqual([neighbour.name]);
    await nomad(neighbour, "node", "drain", "-self", "-disable", "-yes");
    await within(1, async () => expect(await ineligible()).toEqual([victim.name]));
  });

  step("gives the repaired node's place to a bad node before five minutes are over", async () => {
    await faults.get(victim)?.();
    losePackets(neighbour);
    await within(8, async () => expect(await ineligible()).toEqual([neighbour.name]));
    expect(await actions()).toContain(
      `${victim.name} eligible: It is no longer bad, and the limit on ineligible nodes would otherwise keep ${neighbour.name} eligible.`,
    );
  });

  step("releases a lossy node that dies", async () => {
    for (const program of [neighbour.sidecar, neighbour.consul]) program?.kill();
    await within(4, async () => expect(await ineligible()).toEqual([]));
  });
});
