/** Tests the placement leader with many jobs: one job's failure affects no other, and only changed jobs are read. */
import { setImmediate as immediate, setTimeout as delay } from "node:timers/promises";
import type { Logger } from "pino";
import { DEFAULT_KILL_TIMEOUT_MS, encodeJobMeta } from "../../../../../src/agents/nomad/job-meta.js";
import { type ConsulApi, ConsulError } from "../../../../../src/agents/consul/api.js";
import { HealthLog } from "../../../../../src/runtime/telemetry/health-log.js";
import {
  type BlockingCallOptions,
  type JobAllocation,
  type JobDocument,
  NomadError,
  type NomadJob,
  type NomadJobs,
  type NomadNode,
  type TaskEvent,
} from "../../../../../src/agents/nomad/api.js";
import type {
  NodeChoice,
  SelectionRequest,
} from "../../../../../src/features/pinned-workloads/choose/node-selection.js";
import { JobPlacement } from "../../../../../src/features/pinned-workloads/job-placement.js";
import type { JobLocks } from "../../../../../src/features/pinned-workloads/job/job-locks.js";
import {
  PlacementLeader,
  type PlacementLeaderDeps,
} from "../../../../../src/features/pinned-workloads/move/placement-leader.js";
import type { LeaderLock } from "../../../../../src/features/placement/leader/leader-lock.js";
import type { PolicyWatch } from "../../../../../src/features/pinned-workloads/move/policy-watch.js";
import { allMetrics } from "../../../../harness/all-metrics.js";
import { eventually } from "../../../../harness/cluster.js";
import { retainedHeapBytes } from "../../../../harness/heap.js";
import { type DeepPartial, partialDeps } from "../../../../harness/selection.js";
import { recordingLogger } from "../../../../harness/loggers.js";
import { consulRead } from "../../../../harness/consul-reads.js";
import { jobAllocation, workloadSource } from "../../../../harness/workload-parts.js";

/** The test's clock runs this many times faster than real time. */
const SPEED = 50;
const clock = {
  nowMs: () => performance.now() * SPEED,
  monoMs: () => performance.now() * SPEED,
  sleep: (ms: number, signal?: AbortSignal) =>
    delay(ms / SPEED, undefined, signal === undefined ? {} : { signal }).catch(() => {}),
};
/** A workload without overlap has stopped after its stop timeout, its kill timeout, and the leader's margin. */
const STOPPED_AFTER_MS = 30_000 + DEFAULT_KILL_TIMEOUT_MS + 2_000;
const refused = new NomadError("rejected", "plan", "Nomad plan: 500 1 error occurred: * Validation failed");
const gone = new NomadError("not-found", "node", "Nomad node: 404 node not found");
const forever = (signal?: AbortSignal) =>
  new Promise<never>((_, reject) => {
    const end = () => reject(new NomadError("aborted", "x", "aborted"));
    if (signal?.aborted === true) end();
    else signal?.addEventListener("abort", end);
  });

/** Models Nomad with jobs that start on node-1, each with one allocation. node-2 receives the jobs that move. */
class Nomad {
  readonly jobs = new Map<string, { node: string; status: string; index: number; meta: ReadonlyMap<string, string> }>();
  readonly asked: string[] = [];
  readonly lists = { jobs: 0, allocations: 0 };
  /** The calls that fail, keyed by "operation jobId". */
  readonly failing = new Map<string, (signal?: AbortSignal) => Promise<never>>();
  /** Each job's last task exit, which Nomad's list of all allocations does not include. */
  readonly ends = new Map<string, TaskEvent>();
  /** Nomad's scheduler has not evaluated these jobs yet. */
  readonly queued = new Set<string>();
  /** An operator has changed these jobs, which gave each a new version. */
  readonly edits = new Map<string, Partial<NomadJob>>();
  index = 1;
  #changed: (() => void)[] = [];

  add(
    id: string,
    status: string,
    allowOverlap = false,
    { moves = 0, atMs = 0, ...more }: { moves?: number; atMs?: number; batch?: true } = {},
  ): void {
    const source = workloadSource({ requestId: id, memoryMb: 32, allowOverlap });
    const placed = {
      node: "node-1",
      atMs,
      moves,
      tried: [],
      stopAfterMs: allowOverlap ? 0 : 30_000,
      killMs: DEFAULT_KILL_TIMEOUT_MS,
    };
    this.put(id, {
      node: "node-1",
      status,
      meta: new Map(Object.entries(encodeJobMeta({ source, orderHash: "x", placed, ...more }))),
    });
  }

  put(id: string, job: { node: string; status: string; meta: ReadonlyMap<string, string> }): void {
    this.index += 1;
    this.jobs.set(id, { ...job, index: this.index });
    for (const tell of this.#changed.splice(0)) tell();
  }

  async #call(operation: string, id: string, signal?: AbortSignal): Promise<void> {
    this.asked.push(`${operation} ${id}`);
    await this.failing.get(`${operation} ${id}`)?.(signal);
  }

  async #list<T>(
    of: "jobs" | "allocations",
    value: () => T,
    { index, signal }: BlockingCallOptions,
  ): Promise<{ value: T; index: string }> {
    this.lists[of] += 1;
    if (index === String(this.index))
      await Promise.race([forever(signal), new Promise<void>((resolve) => this.#changed.push(resolve))]);
    return { value: value(), index: String(this.index) };
  }

  #job(id: string): NomadJob | null {
    const job = this.jobs.get(id);
    return job === undefined
      ? null
      : {
          id,
          name: id,
          stopped: false,
          modifyIndex: job.index,
          meta: job.meta,
          tasks: ["main"],
          ...this.edits.get(id),
        };
  }

  /** A job with the status "unplaced" has no allocation. */
  #allocations(ids: Iterable<string>): JobAllocation[] {
    return [...ids].filter((id) => this.jobs.get(id)?.status !== "unplaced").map((id) => this.#allocation(id));
  }

  #allocation(id: string): JobAllocation {
    const { node = "", status = "" } = this.jobs.get(id) ?? {};
    return jobAllocation({
      id: `${id}-${node}`,
      jobId: id,
      nodeId: `client-of-${node}`,
      nodeName: node,
      clientStatus: status,
    });
  }

  readonly api = {
    jobs: (_: string, options: BlockingCallOptions = {}) =>
      this.#list(
        "jobs",
        () => [...this.jobs].map(([id, { index }]) => ({ id, stopped: false, modifyIndex: index })),
        options,
      ),
    allocationsOf: (_: string, options: BlockingCallOptions = {}) =>
      this.#list("allocations", () => this.#allocations(this.jobs.keys()), options),
    job: async (id: string, { signal }: BlockingCallOptions = {}) => (
      await this.#call("job", id, signal),
      this.#job(id)
    ),
    document: async (id: string, { signal }: BlockingCallOptions = {}) => {
      await this.#call("document", id, signal);
      const job = this.#job(id);
      return job === null
        ? null
        : {
            job,
            version: this.edits.has(id) ? 1 : 0,
            document: { ID: id, TaskGroups: [{ Name: "work" }] } as JobDocument,
          };
    },
    jobAllocations: async (id: string, { signal }: BlockingCallOptions = {}) => (
      await this.#call("allocations", id, signal),
      {
        index: "1",
        value: this.#allocations([id]).map((allocation) => ({
          ...allocation,
          tasks: new Map([
            ["main", { state: "dead", failed: true, restarts: 0, events: [this.ends.get(id) ?? []].flat() }],
          ]),
        })),
      }
    ),
    node: async (id: string, { signal, index }: BlockingCallOptions = {}) => {
      await this.#call("node", id, signal);
      return index === undefined
        ? ({ id, status: "ready", statusChangedAtMs: 0, index: "1" } as NomadNode)
        : forever(signal);
    },
    stopsOnClient: async () => ({ timesMs: [] }),
    isQueued: async (id: string) => this.queued.has(id),
    plan: async (job: JobDocument, { signal }: BlockingCallOptions = {}) => (
      await this.#call("plan", job.ID, signal),
      { problems: [], warnings: "", answer: {} }
    ),
    register: async (job: JobDocument) => {
      const [{ RTarget = "" } = {}] = job["Constraints"] as { RTarget: string }[];
      this.edits.delete(job.ID);
      this.put(job.ID, {
        node: RTarget.replace("client-of-", ""),
        status: "running",
        meta: new Map(Object.entries(job["Meta"] as Record<string, string>)),
      });
      return this.index;
    },
  };
}

let nomad: Nomad;
let stopping: AbortController;
let running: Promise<void>;
/** The leader has published these reasons why workloads cannot move. */
let blockedMoves: ReadonlyMap<string, string>;
let warned: { job?: string; err?: Error }[];
/** By job, the `limits` that the leader passed to the node selection. */
let limits: Map<string, unknown>;
/** Consul reports these nodes as failed. */
let failed: string[];
/** Consul's catalog lists these nodes. */
let listed: string[];
/** The Nomad client ID that each node reports. */
let clients: Map<string, string>;

beforeEach(() => {
  nomad = new Nomad();
  stopping = new AbortController();
  warned = [];
  blockedMoves = new Map();
  limits = new Map();
  failed = [];
  listed = ["node-1", "node-2"];
  clients = new Map([["node-1", "client-of-node-1"]]);
});
afterEach(async () => {
  stopping.abort();
  await running;
});

function startLeader(more: DeepPartial<PlacementLeaderDeps> = {}): void {
  const log = () => {};
  const logger = {
    debug: log,
    info: log,
    error: log,
    warn: (fields: object, message: string) => {
      if (message.startsWith("could not check or move")) warned.push(fields);
    },
  } as unknown as Logger;
  const read = async <T>(value: T, { index, signal }: BlockingCallOptions = {}) =>
    index === undefined ? consulRead(value) : forever(signal);
  const node = (name: string) => ({ node: name, nodeId: "", datacenter: "dc1", address: "" });
  const consul: Pick<ConsulApi, "nodes" | "failedNodes"> = {
    nodes: (options) => read(listed.map(node), options),
    failedNodes: async (options) => ({ ...(await read(failed, options)), filteredByAcl: true }),
  }; // Consul 1.20 sets filteredByAcl if it withheld another service's check.
  const select = async ({ job, limits: asked, mayTake }: SelectionRequest): Promise<NodeChoice | undefined> => {
    limits.set(job, asked);
    const name = ["node-1", "node-2"].find((one) => mayTake?.(one));
    const nomadNodeId = clients.get(name ?? "") ?? `client-of-${name ?? ""}`;
    return name === undefined
      ? undefined
      : ({ node: { name }, nomadNodeId, decision: {}, sealed: { id: "1".repeat(32) } } as NodeChoice);
  };
  const locks = {
    hold: (_: string, deadline: unknown, act: (at: unknown) => unknown) => act(deadline),
  } as unknown as JobLocks;
  const leader = new PlacementLeader({
    nomad: nomad.api as unknown as NomadJobs,
    consul,
    clock,
    logger,
    random: () => 0,
    selection: { nomadClientIds: async () => clients },
    placement: new JobPlacement(
      partialDeps({
        nomad: nomad.api as unknown as NomadJobs,
        selection: { select },
        locks,
        logger,
        reservations: { release: async () => {} },
        wasm: {},
        stopClaims: { release: async () => {} },
        decisions: { store: async () => {} },
        recheck: {
          check: async (choice) => void (choice.stop = { afterMs: 30_000, withinMs: 30_000, clause: {} }),
        },
      }),
    ),
    policies: { check: async () => {}, resultsFor: () => undefined, forget: () => {} } as unknown as PolicyWatch,
    election: { term: 1, onChange: () => {} },
    lock: {
      stillHeld: async () => true,
      publishBlockedMoves: async (all: ReadonlyMap<string, string>) => void (blockedMoves = all),
    } as unknown as LeaderLock,
    pause: { isPaused: false, allowsMoves: async () => true },
    health: new HealthLog({ dependency: "placement", logger, clock }),
    metrics: allMetrics({ defaults: false }),
    outcomes: { recordRun: () => {} },
    leftOut: { add: () => {} },
    settings: { nomadDownAfterMs: 20_000 },
    ...more,
  } satisfies DeepPartial<PlacementLeaderDeps> as PlacementLeaderDeps);
  running = leader.run(stopping.signal);
}

const at = (id: string) => nomad.jobs.get(id)?.node;

describe("PlacementLeader", () => {
  test("pins a reverted job again without blaming it, and leaves one alone that is scaled to 0", async () => {
    nomad.add("ibrl-idle", "complete");
    nomad.edits.set("ibrl-idle", { count: 0 });
    nomad.add("ibrl-reverted", "running");
    nomad.edits.set("ibrl-reverted", { pinnedNodeId: "a drained client" });
    startLeader();
    await eventually(async () => expect(at("ibrl-reverted")).toBe("node-2"));
    expect(nomad.jobs.get("ibrl-reverted")?.meta.get("ibrl_placed")).toContain('"tried":[]');
    expect(nomad.asked).not.toContain("document ibrl-idle");
  });

  test("treats a job that was edited while its node was cut off as a failover, not as one without an allocation", async () => {
    const metrics = allMetrics({ defaults: false });
    nomad.add("ibrl-edited", "lost", true);
    nomad.edits.set("ibrl-edited", { pinnedNodeId: "client-of-node-1" });
    failed = ["node-1"];
    startLeader({ metrics });
    await eventually(async () =>
      expect(await metrics.registry.metrics()).toContain('moves_total{cause="node-failed"} 1'),
    );
  });

  test("moves nothing as a follower, and reads the jobs anew in each term", async () => {
    nomad.add("ibrl-failed", "failed");
    nomad.add("ibrl-running", "running");
    const election = { term: undefined as number | undefined, onChange: () => {} };
    startLeader({ election });
    await clock.sleep(5_000);
    expect(nomad.asked).toEqual([]);
    election.term = 1;
    await eventually(() => expect(at("ibrl-failed")).toBe("node-2"), { everyMs: 10 });
    nomad.asked.length = 0;
    election.term = 2;
    await eventually(() => expect(nomad.asked).toContain("job ibrl-running"), { everyMs: 10 });
  });

  test.each<[string, string, (signal?: AbortSignal) => Promise<never>, number]>([
    ["Nomad refuses its plan", "plan ibrl-bad", () => Promise.reject(refused), 1],
    [
      "its job document is malformed",
      "document ibrl-bad",
      () => Promise.reject(new NomadError("protocol", "job", "ID is not a text")),
      1,
    ],
    ["it cannot be read", "job ibrl-bad", () => Promise.reject(new NomadError("too-large", "job", "over 16 MiB")), 1],
    [
      "its allocations cannot be read",
      "allocations ibrl-bad",
      () => Promise.reject(new NomadError("server", "job allocations", "500 boom")),
      1,
    ],
    ["a call for it never ends", "plan ibrl-bad", forever, 0],
  ])("moves the other jobs and warns at most once if one job fails because %s", async (_, call, fail, logged) => {
    nomad.add("ibrl-bad", "failed");
    for (let i = 0; i < 20; i++) nomad.add(`ibrl-good-${String(i)}`, "failed");
    nomad.failing.set(call, fail);
    startLeader();
    const tries = () => nomad.asked.filter((asked) => asked === call).length;
    await eventually(
      () => {
        expect([...nomad.jobs.values()].filter(({ node }) => node === "node-2")).toHaveLength(20);
        expect(tries()).toBeGreaterThan(logged === 0 ? 0 : 2);
      },
      { everyMs: 10 },
    );
    expect(at("ibrl-bad")).toBe("node-1");
    expect(warned.map(({ job }) => job)).toEqual(Array(logged).fill("ibrl-bad"));
  });

  test("publishes why a workload cannot move, until it has moved", async () => {
    nomad.add("ibrl-bad", "failed");
    nomad.failing.set("plan ibrl-bad", () => Promise.reject(refused));
    startLeader();
    await eventually(() => expect([...blockedMoves]).toEqual([["ibrl-bad", refused.message]]), { everyMs: 10 });
    nomad.failing.clear();
    await eventually(() => expect([at("ibrl-bad"), blockedMoves.size]).toEqual(["node-2", 0]), { everyMs: 10 });
  });

  test("if Nomad has forgotten a node, moves workloads with overlap at once and the others after their stop timeout", async () => {
    failed = ["node-1"];
    nomad.failing.set("node client-of-node-1", () => Promise.reject(gone));
    nomad.add("ibrl-exclusive", "lost");
    nomad.add("ibrl-overlap", "lost", true);
    const startedAtMs = clock.nowMs();
    startLeader();
    await eventually(() => expect(at("ibrl-overlap")).toBe("node-2"), { everyMs: 10 });
    expect(at("ibrl-exclusive")).toBe("node-1");
    await eventually(() => expect(at("ibrl-exclusive")).toBe("node-2"), { everyMs: 10 });
    expect(clock.nowMs() - startedAtMs).toBeGreaterThan(STOPPED_AFTER_MS);
  });

  test("if a node vanishes from Consul's catalog, delays workloads without overlap until Nomad must have noticed a failure", async () => {
    listed = ["node-2"];
    nomad.add("ibrl-exclusive", "running");
    nomad.add("ibrl-overlap", "running", true);
    const startedAtMs = clock.nowMs();
    startLeader();
    await eventually(() => expect(at("ibrl-overlap")).toBe("node-2"), { everyMs: 10 });
    expect(at("ibrl-exclusive")).toBe("node-1");
    await eventually(() => expect(at("ibrl-exclusive")).toBe("node-2"), { everyMs: 10 });
    expect(clock.nowMs() - startedAtMs).toBeGreaterThan(STOPPED_AFTER_MS);
  });

  test("leaves a lost workload on a live node, and restarts it there if the node has a new Nomad client", async () => {
    nomad.add("ibrl-0", "lost");
    startLeader();
    await clock.sleep(30_000);
    expect(at("ibrl-0")).toBe("node-1");
    stopping.abort();
    await running;
    stopping = new AbortController();
    clients.set("node-1", "new-client");
    startLeader();
    await eventually(() => expect(nomad.jobs.get("ibrl-0")).toMatchObject({ node: "new-client", status: "running" }), {
      everyMs: 10,
    });
  });

  test("after a move, retries a batch program that could not start, but not one that ran and failed", async () => {
    for (const id of ["ibrl-unstarted", "ibrl-ran"]) nomad.add(id, "failed", false, { batch: true, moves: 1 });
    nomad.ends.set("ibrl-unstarted", { type: "Driver Failure", message: "no such file", atNs: 1 });
    nomad.ends.set("ibrl-ran", { type: "Terminated", message: "", atNs: 1, exitCode: 1 });
    startLeader();
    await eventually(() => expect(at("ibrl-unstarted")).toBe("node-2"), { everyMs: 10 });
    await clock.sleep(10_000);
    expect([at("ibrl-ran"), nomad.asked.filter((call) => call === "allocations ibrl-ran").length]).toEqual([
      "node-1",
      1,
    ]);
  });

  test("moves a workload at once if the sidecar that placed it had a clock an hour ahead", async () => {
    nomad.add("ibrl-ahead", "failed", false, { atMs: Math.ceil(clock.nowMs()) + 3_600_000 });
    startLeader();
    await eventually(() => expect(at("ibrl-ahead")).toBe("node-2"), { everyMs: 10 });
  });

  test("moves a job without an allocation, but not while it is queued in Nomad's scheduler", async () => {
    for (const id of ["ibrl-refused", "ibrl-queued"]) nomad.add(id, "unplaced");
    nomad.queued.add("ibrl-queued");
    startLeader();
    await eventually(() => expect(at("ibrl-refused")).toBe("node-2"), { everyMs: 10 });
    await clock.sleep(10_000);
    expect(at("ibrl-queued")).toBe("node-1");
    nomad.queued.clear();
    await eventually(() => expect(at("ibrl-queued")).toBe("node-2"), { everyMs: 10 });
  });

  test("relaxes the policy's limits for a failed workload, but not for a running one that violates them", async () => {
    nomad.add("ibrl-failed", "failed");
    nomad.add("ibrl-running", "running");
    const violations = {
      violationOf: (node: string) =>
        node === "node-1" ? { broken: ["max_latency_ms"], brokenForMs: 61_000 } : undefined,
      isStableTarget: () => true,
    };
    const check = () => clock.sleep(1_000);
    startLeader({
      policies: {
        check,
        resultsFor: () => ({ violations, targets: { targetFor: () => undefined } }),
        forget: () => {},
      } as unknown as PolicyWatch,
    });
    await eventually(() => expect([at("ibrl-failed"), at("ibrl-running")]).toEqual(["node-2", "node-2"]), {
      everyMs: 10,
    });
    expect(Object.fromEntries(limits)).toEqual({ "ibrl-failed": "rank", "ibrl-running": "hard" });
  });

  test.each([
    { when: "is known", isPaused: true },
    { when: "has only just begun", isPaused: false },
  ])("fails a workload over, but moves none for its policy, during a pause that $when", async ({ isPaused }) => {
    nomad.add("ibrl-running", "running");
    const violations = {
      violationOf: (node: string) =>
        node === "node-1" ? { broken: ["max_latency_ms"], brokenForMs: 61_000 } : undefined,
      isStableTarget: () => true,
    };
    const policies = {
      check: () => clock.sleep(1_000),
      resultsFor: () => ({ violations, targets: { targetFor: () => undefined } }),
      forget: () => {},
    } as unknown as PolicyWatch;
    const pause = { isPaused, allowsMoves: async () => false };
    nomad.add("ibrl-failed", "failed");
    startLeader({ policies, pause });
    await eventually(() => expect(at("ibrl-failed")).toBe("node-2"), { everyMs: 10 });
    if (!isPaused) await eventually(() => expect(limits.get("ibrl-running")).toBe("hard"), { everyMs: 10 });
    await clock.sleep(20_000);
    expect(at("ibrl-running")).toBe("node-1");
    Object.assign(pause, { isPaused: false, allowsMoves: async () => true });
    await eventually(() => expect(at("ibrl-running")).toBe("node-2"), { everyMs: 10 });
  });

  test("moves nothing after it has lost the leader lock", async () => {
    nomad.add("ibrl-0", "failed");
    let asked = 0;
    const lock = {
      stillHeld: async () => (asked++, false),
      publishBlockedMoves: async () => {},
    };
    startLeader({ lock: lock as unknown as LeaderLock });
    await eventually(() => expect(asked).toBeGreaterThan(1), { everyMs: 10 });
    expect(at("ibrl-0")).toBe("node-1");
  });

  test("sends no new requests while nothing changes", async () => {
    for (let i = 0; i < 5; i++) nomad.add(`ibrl-${String(i)}`, "running");
    startLeader();
    // Each list is read once, and then watched with a blocking query.
    await eventually(() => expect(nomad.lists).toEqual({ jobs: 2, allocations: 2 }), { everyMs: 10 });
    const asked = nomad.asked.length;
    await clock.sleep(20_000);
    expect([nomad.lists, nomad.asked.length]).toEqual([{ jobs: 2, allocations: 2 }, asked]);
    nomad.put("ibrl-0", { ...(nomad.jobs.get("ibrl-0") ?? { node: "", meta: new Map() }), status: "failed" });
    await eventually(() => expect(at("ibrl-0")).toBe("node-2"), { everyMs: 10 });
    expect(nomad.asked.slice(asked).filter((call) => !call.endsWith(" ibrl-0"))).toEqual([]);
  });

  test("logs an unreadable list as a dependency that is down, and recovers when it can be read", async () => {
    nomad.add("ibrl-0", "failed");
    let fails = true;
    const { logger, lines: logged } = recordingLogger((_, message) => message);
    const node = (name: string) => ({ node: name, nodeId: "", datacenter: "dc1", address: "" });
    startLeader({
      health: new HealthLog({ dependency: "placement", logger, clock }),
      consul: {
        nodes: async () => {
          if (fails) throw new ConsulError("no-leader", "catalog.nodes", "No cluster leader");
          return consulRead(["node-1", "node-2"].map(node));
        },
        failedNodes: async () => consulRead([]),
      },
    });
    await eventually(() => expect(logged).toEqual(["Dependency is down"]), { everyMs: 10 });
    expect(at("ibrl-0")).toBe("node-1");
    fails = false;
    await eventually(
      () => expect([at("ibrl-0"), ...logged]).toEqual(["node-2", "Dependency is down", "Dependency is up"]),
      { everyMs: 10 },
    );
  });

  test("leaks no memory over thousands of checks", async () => {
    const warmUp = 500;
    const counted = 4_000;
    nomad.add("ibrl-0", "running");
    let checks = 0;
    let heldBefore = 0;
    let nowMs = 0;
    const over = new Promise<number>((resolve) => {
      const publishBlockedMoves = async () => {
        checks += 1;
        if (checks === warmUp) heldBefore = retainedHeapBytes();
        if (checks === warmUp + counted) resolve(retainedHeapBytes() - heldBefore);
      };
      startLeader({
        clock: {
          nowMs: () => nowMs,
          monoMs: () => nowMs,
          sleep: async (ms) => {
            await immediate();
            nowMs += ms;
          },
        },
        lock: { publishBlockedMoves },
      });
    });
    // The usual growth is 0.1 MB. With signals from AbortSignal.any it would be 2.6 MB.
    expect(await over).toBeLessThan(800_000);
  }, 60_000);
});
