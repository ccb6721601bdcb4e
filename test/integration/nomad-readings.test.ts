/** Tests what the sidecar reads from a real Nomad next to a real Consul: drivers, workloads and queue depth. */
import { hostname } from "node:os";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { waitFor } from "../../src/dev/agents/readiness.js";
import { connectNomad, type NomadConnection } from "../../src/agents/nomad/connect.js";
import { nomadSettingsFrom } from "../../src/agents/nomad/settings.js";
import { NomadError } from "../../src/agents/nomad/api.js";
import { detectCapabilities } from "../../src/sidecar/measure/capabilities.js";
import { type LocalNomadReadings, readLocalNomad } from "../../src/sidecar/measure/local-nomad.js";
import { queueDepthOf, workloadsOf } from "../../src/sidecar/measure/workloads.js";
import { measured } from "../../src/sidecar/measure/reading.js";
import { eventually, startTestCluster, stopTestCluster } from "../harness/cluster.js";
import { preferringNewerNomad } from "../harness/job-lab.js";
import { nomadJob } from "../harness/nomad-job.js";

const START_TIMEOUT_MS = 600_000; // The programs may have to be built first.
const WAIT_TIMEOUT_MS = 60_000;
const NO_HOST_FEATURES = { kvm: false, containerEngine: false };
const IDLE_SERF = measured({ serfQueues: { intent: 0, event: 0, query: 0 } });

let cluster: LocalCluster;
const connections: NomadConnection[] = [];

beforeAll(async () => {
  cluster = await startTestCluster({ env: await preferringNewerNomad(), nodes: 2, sidecars: false, nomad: true });
}, START_TIMEOUT_MS);

afterAll(() => stopTestCluster(cluster), WAIT_TIMEOUT_MS);

function nodeAt(index: number): LocalNode {
  const node = cluster.nodes[index];
  if (node === undefined) throw new Error(`no node ${String(index)}`);
  return node;
}

/** A new client for each poll would leave its connection open, and Nomad accepts only 100 from one address. */
function nomadOf(node: LocalNode): NomadConnection {
  return (connections[node.index] ??= connectNomad(nomadSettingsFrom({ NOMAD_ADDR: node.nomad?.httpUrl })));
}

async function read(node: LocalNode): Promise<LocalNomadReadings> {
  return readLocalNomad(nomadOf(node), { consulNode: node.name, hostname: "not-this-host" });
}

function sleeperOn(id: string, node: LocalNode, task: object) {
  return nomadJob(id, ["sleep", "600"], {
    node: node.name,
    job: { Type: "batch" },
    group: { Name: "sleepers" },
    task: { Name: "sleep", Resources: { CPU: 20, MemoryMB: 20 }, ...task },
  });
}

async function register(Job: object): Promise<void> {
  const response = await fetch(`${nodeAt(0).nomad?.httpUrl ?? ""}/v1/jobs`, {
    method: "POST",
    body: JSON.stringify({ Job }),
  });
  expect([response.status, await response.text()]).toEqual([200, expect.stringContaining("EvalID")]);
}

/**
 * Registers a batch job with one sleeping raw_exec task on the node. The task waits for the Consul key `needs`, if
 * given.
 */
async function runSleeper(job: string, node: LocalNode, needs?: string): Promise<void> {
  const waits =
    needs === undefined ? {} : { Templates: [{ EmbeddedTmpl: `{{ key "${needs}" }}`, DestPath: "local/needed" }] };
  await register(sleeperOn(job, node, waits));
}

async function stopJob(job: string): Promise<void> {
  const response = await fetch(`${nodeAt(0).nomad?.httpUrl ?? ""}/v1/job/${job}`, { method: "DELETE" });
  expect(response.ok).toBe(true);
}

test("detectCapabilities: lists only drivers that Nomad reports as healthy", async () => {
  // Nomad fingerprints drivers one by one, some of them after the node is ready.
  const { node } = await waitFor(
    "raw_exec healthy",
    async () => {
      const local = await read(nodeAt(1));
      return local.node.value?.drivers.get("raw_exec")?.healthy === true ? local : undefined;
    },
    { timeoutMs: WAIT_TIMEOUT_MS },
  );
  expect(node.value).toMatchObject({ name: nodeAt(1).name, status: "ready" });
  expect(node.value?.attributes.get("unique.consul.name")).toBe(nodeAt(1).name);
  expect(node.value?.attributes.get("unique.hostname")).toBe(hostname());

  const { names } = detectCapabilities(node, NO_HOST_FEATURES, []);
  expect(names).toContain("raw_exec");
  for (const name of names) {
    if (name === "container" || name === "vm") continue; // These two are derived from drivers.
    expect(node.value?.drivers.get(name)).toEqual({ detected: true, healthy: true });
  }
});

test("readLocalNomad: refuses the Nomad agent of another Consul node on the same machine", async () => {
  const local = await readLocalNomad(nomadOf(nodeAt(1)), { consulNode: nodeAt(0).name, hostname: hostname() });
  expect(local.node.reason).toBe("nomad-other-node");
  expect(workloadsOf(local.allocations).value).toBeUndefined();
});

test(
  "workloadsOf: lists a job only on the node that runs it, until it is stopped",
  async () => {
    const fromMs = Date.now();
    await runSleeper("sleeper", nodeAt(1));
    const workload = await waitFor(
      "running",
      async () => {
        const { value } = workloadsOf((await read(nodeAt(1))).allocations);
        return value?.find(({ status }) => status === "running");
      },
      { timeoutMs: WAIT_TIMEOUT_MS },
    );
    expect(workload).toMatchObject({ job: "sleeper", namespace: "default", taskGroup: "sleepers" });
    expect(workload.createdAtMs).toBeGreaterThanOrEqual(fromMs);
    expect(workload.createdAtMs).toBeLessThanOrEqual(Date.now());

    const { allocations } = await read(nodeAt(1));
    expect(allocations.value?.find(({ id }) => id === workload.id)?.drivers).toEqual(["raw_exec"]);
    expect(workloadsOf((await read(nodeAt(0))).allocations)).toEqual({ value: [] });

    await stopJob("sleeper");
    await waitFor(
      "stopped",
      async () => {
        const { value } = workloadsOf((await read(nodeAt(1))).allocations);
        return value?.length === 0 ? true : undefined;
      },
      { timeoutMs: WAIT_TIMEOUT_MS },
    );
  },
  2 * WAIT_TIMEOUT_MS,
);

test(
  "queueDepthOf: counts a pending allocation",
  async () => {
    expect(queueDepthOf(IDLE_SERF, await read(nodeAt(1))).value?.nomadWaiting).toBe(0);
    await runSleeper("waiter", nodeAt(1), "never/written");
    const local = await waitFor(
      "pending",
      async () => {
        const found = await read(nodeAt(1));
        return found.allocations.value?.some(({ clientStatus }) => clientStatus === "pending") ? found : undefined;
      },
      { timeoutMs: WAIT_TIMEOUT_MS },
    );
    expect(queueDepthOf(IDLE_SERF, local).value).toEqual({
      total: 1,
      serf: 0,
      nomadWaiting: 1,
    });
    expect(workloadsOf(local.allocations).value?.map(({ job, status }) => [job, status])).toEqual([
      ["waiter", "pending"],
    ]);
    await stopJob("waiter");
    await waitFor(
      "ended",
      async () => {
        const { value } = workloadsOf((await read(nodeAt(1))).allocations);
        return value?.length === 0 ? true : undefined;
      },
      { timeoutMs: WAIT_TIMEOUT_MS },
    );
  },
  2 * WAIT_TIMEOUT_MS,
);

test("updatedAllocations: agrees with the node's whole list", async () => {
  const nomad = nomadOf(nodeAt(1));
  const nodeId = (await read(nodeAt(1))).node.value?.id ?? "";
  const nothing = { value: [], index: "1", skipped: 0, sizeBytes: 0 };
  await eventually(async () => {
    const whole = await nomad.allocations(nodeId);
    const updated = await nomad.updatedAllocations(nodeId, nothing, {});
    expect(whole.value).not.toEqual([]);
    expect([new Set(updated.value), updated.index]).toEqual([new Set(whole.value), whole.index]);
  });
});

test("jobsNaming: finds a service that is scaled to zero, without downloading the finished batch jobs", async () => {
  await register(nomadJob("idle", ["sleep", "600"], { job: { Type: "service" }, group: { Count: 0 } }));
  const settings = nomadSettingsFrom({ NOMAD_ADDR: nodeAt(0).nomad?.httpUrl ?? "" });
  const { userJobs } = connectNomad(settings, { maxBytes: 10_000 });
  for (let i = 0; i < 30; i += 1) {
    await register(nomadJob(`done-${i}`, ["true"], { job: { Type: "batch" }, group: { Count: 0 } }));
    await stopJob(`done-${i}`);
  }
  await eventually(async () =>
    expect(await userJobs.jobsNaming("600", {})).toEqual([{ namespace: "default", jobId: "idle" }]),
  );
});

test.each(["team/plan", "team/allocations", "team/versions", "team/web"])(
  "steering: reads the newest version of the job %s, lists its allocations and plans it",
  async (jobId) => {
    const { steering } = nomadOf(nodeAt(0));
    const name = { namespace: "default", jobId };
    for (const seconds of ["1", "2"])
      await register(
        nomadJob(jobId, ["sleep", seconds], { job: { Type: "service" }, group: { Name: "web", Count: 0 } }),
      );
    const job = await steering.job(name);
    expect(job).toMatchObject({ jobId, version: 1 });
    expect(await steering.allocations(name)).toEqual([]);
    expect(await steering.planAllocations(job, { group: "web", count: 1 })).toEqual([]);
  },
);

test(
  "readLocalNomad: returns no allocations after Nomad's garbage collection",
  async () => {
    await fetch(`${nodeAt(0).nomad?.httpUrl ?? ""}/v1/system/gc`, { method: "PUT" });
    const nomad = nomadOf(nodeAt(1));
    // Later tests need this too: as root, Nomad keeps mounts in an allocation's directory until it is collected.
    await waitFor(
      "collected",
      async () => {
        const self = await nomad.self();
        return self.isClient && self.heldAllocations === 0 ? true : undefined;
      },
      { timeoutMs: WAIT_TIMEOUT_MS },
    );
    expect((await read(nodeAt(1))).allocations).toEqual({ value: [] });
  },
  2 * WAIT_TIMEOUT_MS,
);

test("readLocalNomad: without Nomad the workloads are unknown, and the queue depth is only Serf's", async () => {
  const nomad = nomadOf(nodeAt(1));
  nodeAt(1).nomad?.kill();
  await nodeAt(1).nomad?.exited;
  const error = await nomad.self().catch((e: unknown) => e);
  expect(error).toBeInstanceOf(NomadError);
  expect((error as NomadError).absent).toBe(true);

  const local = await read(nodeAt(1));
  expect(local.node.reason).toBe("nomad-unreachable");
  expect(workloadsOf(local.allocations)).toMatchObject({ value: undefined, reason: "nomad-unreachable" });
  expect(queueDepthOf(IDLE_SERF, local).value).toEqual({ total: 0, serf: 0 });
  expect(detectCapabilities(local.node, NO_HOST_FEATURES, ["gpu"]).names).toEqual(["gpu"]);
});
