/**
 * Tests a spawn from the request to the running job, against an in-memory Nomad. test/integration/spawn.test.ts
 * covers the same with a real Nomad.
 */
import { decodeJobMeta } from "../../../../src/agents/nomad/job-meta.js";
import type { JobAllocation, JobDocument, NomadJobs, TaskEvent } from "../../../../src/agents/nomad/api.js";
import { JobPlacement } from "../../../../src/features/pinned-workloads/job-placement.js";
import { jobIdOf } from "../../../../src/features/pinned-workloads/job/job.js";
import type { JobLocks } from "../../../../src/features/pinned-workloads/job/job-locks.js";
import type { Deadline } from "../../../../src/features/pinned-workloads/deadline.js";
import { Placer } from "../../../../src/features/pinned-workloads/placer.js";
import { type RawSpawnRequest, parseSpawnRequest } from "../../../../src/features/pinned-workloads/spawn-order.js";
import { KvStore } from "../../../harness/kv-store.js";
import { fullView } from "../../../harness/node-views.js";
import { identity, NOW_MS, verifiedState } from "../../../harness/records.js";
import { selectionIn, partialDeps } from "../../../harness/selection.js";
import { manualClock } from "../../../harness/manual-clock.js";
import { silentLogger } from "../../../harness/loggers.js";

/** node-1 is the cheapest node. */
const NODES = [1, 2, 3].map((key) =>
  fullView({
    name: `node-${String(key)}`,
    key,
    beacon: { capabilities: ["raw_exec"], priceMicroUsdPerGb: key * 10_000 },
    view: {
      state: verifiedState(
        { node: `node-${String(key)}`, nomadNodeId: `client-${String(key)}`, workloads: [] },
        identity(key),
      ),
    },
  }),
);
const CHEAPEST = { version: 2, name: "cheapest", mode: "enforce", scoring: { price_weight: 1 } };
const ORDER: RawSpawnRequest = {
  image_ref: "raw_exec:///bin/sleep?arg=600",
  cores: 1,
  memory: 64,
  request_id: "web",
  policy: Buffer.from(JSON.stringify(CHEAPEST)),
};
const JOB = jobIdOf("web");

let job: { index: number; document: JobDocument; stopped: boolean } | undefined;
let allocations: JobAllocation[];
/** These maps say, by client ID, why Nomad's plan refuses the client and how the program exits there. */
let refuses: Record<string, string>;
let ends: Record<string, TaskEvent>;
/** The fake lock calls this before each registration. */
let meanwhile: () => void;
let placer: Placer;
let deadline: Deadline;

beforeEach(() => {
  job = undefined;
  allocations = [];
  refuses = {};
  ends = {};
  meanwhile = () => {};
  const clock = manualClock(NOW_MS);
  deadline = { signal: new AbortController().signal, remainingMs: () => 60_000 - clock.ms };
  const nomad = {
    job: async (id: string) =>
      job === undefined || id !== JOB
        ? null
        : {
            id: JOB,
            modifyIndex: job.index,
            stopped: job.stopped,
            meta: new Map(Object.entries(job.document["Meta"] as Record<string, string>)),
          },
    plan: async (document: JobDocument) => ({
      problems: [refuses[clientOf(document)] ?? []].flat(),
      warnings: "",
      answer: { planned: true },
    }),
    register: async (document: JobDocument) => run(document),
    jobAllocations: async () => ((clock.ms += 300), { value: allocations, index: "1" }),
    isQueued: async () => false,
    ports: async () => [],
    logs: async function* () {},
    stop: async (_: string, { purge }: { purge?: boolean }) => {
      if (purge) job = undefined;
      else if (job !== undefined) job.stopped = true;
    },
  } as unknown as NomadJobs;
  const locks = {
    hold: (_: string, at: unknown, act: (at: unknown) => unknown) => (meanwhile(), act(at)),
  } as unknown as JobLocks;
  placer = new Placer(
    partialDeps({
      nomad,
      placement: new JobPlacement(
        partialDeps({
          nomad,
          selection: selectionIn({ nodes: NODES, kv: new KvStore(), clock }),

          locks,
          wasm: {},
          stopClaims: { release: async () => {} },
          reservations: { release: async () => {} },
          decisions: { store: async () => {} },
          logger: silentLogger,
          recheck: { check: async () => undefined },
        }),
      ),
      locks,
      settings: { jobDrivers: ["raw_exec"] },
      clock,
      outcomes: { recordRun: () => {} },
      logger: silentLogger,
      templates: new Map([["raw_exec", { TaskGroups: [{ Tasks: [{ Name: "main" }] }] }]]),
    }),
  );
});

const clientOf = (document: JobDocument): string =>
  (document["Constraints"] as { RTarget: string }[])[0]?.RTarget ?? "";

/** Registers the job and starts its allocation at once. */
function run(document: JobDocument): number {
  const nodeId = clientOf(document);
  const end = ends[nodeId];
  job = { index: (job?.index ?? 0) + 1, document, stopped: false };
  const allocation = {
    id: `allocation-${String(job.index)}`,
    nodeId,
    clientStatus: end === undefined ? "running" : end.exitCode === 0 ? "complete" : "failed",
    desiredStatus: "run",
    tasks: new Map([["main", { events: [end ?? []].flat(), failed: end !== undefined }]]),
  } as unknown as JobAllocation;
  allocations = [allocation, ...allocations];
  return job.index;
}

const spawn = (more: RawSpawnRequest = {}) =>
  placer.spawn(
    parseSpawnRequest({ ...ORDER, ...more }, () => "new"),
    deadline,
  );
const metaNow = () => decodeJobMeta(new Map(Object.entries((job?.document["Meta"] ?? {}) as Record<string, string>)));

describe("Placer.spawn", () => {
  test("places the job on the best node that Nomad's plan accepts, and reports the decision and the rejected nodes", async () => {
    refuses["client-1"] = "memory exhausted";
    const passedOver = [{ node: "node-1", reason: "memory exhausted" }];
    const answer = await spawn();
    expect(answer).toMatchObject({
      id: JOB,
      requestId: "web",
      node: "node-2",
      status: "running",
      allocationId: "allocation-1",
      passedOver,
      policyWarnings: [],
      warnings: [],
      decision: { order: [{ node: "node-1", place: 1 }, { node: "node-2" }, { node: "node-3" }] },
    });
    expect(metaNow()).toMatchObject({
      source: { requestId: "web", decisionId: answer.decisionId, generation: 1, memoryMb: 64 },
      placed: { node: "node-2", moves: 0, passedOver },
      policy: ORDER.policy,
    });
    expect(metaNow()).not.toHaveProperty("batch");
  });

  test("returns the same workload for a repeated request, and a conflict if the request differs or the job was stopped", async () => {
    const first = await spawn();
    expect(await spawn()).toMatchObject({ id: JOB, node: "node-1", allocationId: first.allocationId });
    expect(job?.index).toBe(1);
    await expect(spawn({ memory: 65 })).rejects.toMatchObject({ code: "conflict" });
    if (job !== undefined) job.stopped = true;
    await expect(spawn()).rejects.toMatchObject({
      code: "conflict",
      message: expect.stringContaining("was stopped") as string,
    });
  });

  test("reports the other sidecar's result if that sidecar registers the same request first", async () => {
    let other: JobDocument | undefined;
    await spawn();
    [other, job, allocations] = [job?.document, undefined, []];
    meanwhile = () => {
      if (job === undefined && other !== undefined) run(other);
    };
    expect(await spawn()).toMatchObject({ node: "node-1", status: "running", allocationId: "allocation-1" });
    expect(allocations).toHaveLength(1);
  });

  test("tries the next node after a start failure, and purges a service that exits with code 0", async () => {
    ends["client-1"] = { type: "Driver Failure", message: "no such file", atNs: 1 };
    expect(await spawn()).toMatchObject({
      node: "node-2",
      passedOver: [{ node: "node-1", reason: "task main: Driver Failure: no such file" }],
    });
    expect(metaNow()?.source.generation).toBe(2);
    ends["client-2"] = { type: "Terminated", message: "", atNs: 1, exitCode: 0 };
    [job, allocations] = [undefined, []];
    await expect(spawn()).rejects.toMatchObject({
      code: "nobody-runs-it",
      message: expect.stringContaining("its program exits immediately") as string,
    });
    expect(job).toBeUndefined();
  });

  test("returns the decision and the plan of a dry run, and registers nothing", async () => {
    expect(await spawn({ dry_run: true })).toMatchObject({
      status: "planned",
      node: "node-1",
      plan: { planned: true },
    });
    expect(job).toBeUndefined();
  });

  test("returns policy warnings, also for a repeated request, and rejects an invalid policy", async () => {
    const policy = Buffer.from(JSON.stringify({ name: "near", mode: "enforce", rules: { max_latency: 1 } }));
    const policyWarnings = ["rules.max_latency: unknown field. Did you mean max_latency_ms?"];
    expect(await spawn({ policy })).toMatchObject({ policyWarnings });
    expect(await spawn({ policy })).toMatchObject({ policyWarnings });
    await expect(spawn({ request_id: "other", policy: Buffer.from("{}") })).rejects.toMatchObject({ code: "invalid" });
  });

  test("validates the policy as for a new request if a failed request is changed and sent again", async () => {
    for (const client of ["client-1", "client-2"])
      ends[client] = { type: "Terminated", message: "", atNs: 1, exitCode: 1 };
    await expect(spawn()).rejects.toMatchObject({ code: "nobody-runs-it" });
    expect(job?.stopped).toBe(true);
    const policy = Buffer.from('{"version": 2, "name": "a", "mode": "permissive", "mode": "enforce"}');
    await expect(spawn({ policy })).rejects.toMatchObject({ code: "invalid" });
  });
});
