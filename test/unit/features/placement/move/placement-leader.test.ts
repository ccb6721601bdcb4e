/** The placement leader's check of many jobs: a failure of one affects no other, and only what has changed is read. */
import { setImmediate as immediate, setTimeout as delay } from "node:timers/promises";
import type { Logger } from "pino";
import { DEFAULT_KILL_MS, metaOf } from "../../../../../src/agents/nomad/job-meta.js";
import { type ConsulApi, ConsulError } from "../../../../../src/agents/consul/api.js";
import { HealthLog } from "../../../../../src/runtime/health-log.js";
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
import type { NodeChoice, SelectionRequest } from "../../../../../src/features/placement/choose/node-selection.js";
import { JobPlacement } from "../../../../../src/features/placement/job-placement.js";
import type { JobLocks } from "../../../../../src/features/placement/job/job-locks.js";
import type { LeaderDeps } from "../../../../../src/features/placement/move/job-check.js";
import { PlacementLeader } from "../../../../../src/features/placement/move/placement-leader.js";
import type { LeaderLock } from "../../../../../src/features/placement/move/leader-lock.js";
import type { PolicyWatch } from "../../../../../src/features/placement/move/policy-watch.js";
import { allMetrics } from "../../../../harness/all-metrics.js";
import { eventually } from "../../../../harness/cluster.js";
import { heldBytes } from "../../../../harness/heap.js";
import { type Some, someParts } from "../../../../harness/selection.js";

/** So many times as fast as the machine's. */
const SPEED = 50;
const clock = {
  nowMs: () => performance.now() * SPEED,
  monoMs: () => performance.now() * SPEED,
  sleep: (ms: number, signal?: AbortSignal) =>
    delay(ms / SPEED, undefined, signal === undefined ? {} : { signal }).catch(() => {}),
};
const refused = new NomadError("rejected", "plan", "Nomad plan: 500 1 error occurred: * Validation failed");
const gone = new NomadError("not-found", "node", "Nomad node: 404 node not found");
const forever = (signal?: AbortSignal) =>
  new Promise<never>((_, reject) => {
    const end = () => reject(new NomadError("aborted", "x", "aborted"));
    if (signal?.aborted === true) end();
    else signal?.addEventListener("abort", end);
  });

/** Jobs on node-1, each with one allocation; node-2 takes what is moved. */
class Nomad {
  readonly jobs = new Map<string, { node: string; status: string; index: number; meta: ReadonlyMap<string, string> }>();
  readonly asked: string[] = [];
  readonly lists = { jobs: 0, allocations: 0 };
  /** By call and job. */
  readonly failing = new Map<string, (signal?: AbortSignal) => Promise<never>>();
  /** By job: how its task ended last. Nomad's list of all allocations does not have it. */
  readonly ends = new Map<string, TaskEvent>();
  /** Jobs that Nomad's scheduler has not looked at yet. */
  readonly queued = new Set<string>();
  index = 1;
  #changed: (() => void)[] = [];

  add(
    id: string,
    status: string,
    allowOverlap = false,
    { moves = 0, atMs = 0, ...more }: { moves?: number; atMs?: number; batch?: true } = {},
  ): void {
    const source = {
      requestId: id,
      decisionId: "0".repeat(32),
      generation: 1,
      imageRef: "nginx",
      cores: 1,
      memoryMb: 32,
      ports: [],
      allowOverlap,
    };
    const placed = {
      node: "node-1",
      atMs,
      moves,
      tried: [],
      stopAfterMs: allowOverlap ? 0 : 30_000,
      killMs: DEFAULT_KILL_MS,
    };
    this.put(id, {
      node: "node-1",
      status,
      meta: new Map(Object.entries(metaOf({ source, orderHash: "x", placed, ...more }))),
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
        };
  }

  /** A job of the status "unplaced" has none. */
  #allocations(ids: Iterable<string>): JobAllocation[] {
    return [...ids].filter((id) => this.jobs.get(id)?.status !== "unplaced").map((id) => this.#allocation(id));
  }

  #allocation(id: string): JobAllocation {
    const { node = "", status = "" } = this.jobs.get(id) ?? {};
    return {
      id: `${id}-${node}`,
      jobId: id,
      namespace: "default",
      nodeId: `client-of-${node}`,
      nodeName: node,
      taskGroup: "work",
      jobVersion: 0,
      clientStatus: status,
      desiredStatus: "run",
      createdAtMs: 0,
      modifiedAtMs: 0,
      tasks: new Map(),
    };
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
        : { job, version: 0, document: { ID: id, TaskGroups: [{ Name: "work" }] } as JobDocument };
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
let ending: AbortController;
let running: Promise<void>;
/** Why workloads find no node, as other sidecars can read it. */
let noted: ReadonlyMap<string, string>;
let warned: { job?: string; err?: Error }[];
/** What the placement leader asked of the policies' limits, for each job. */
let limits: Map<string, unknown>;
/** What Consul has lost. */
let failed: string[];
/** Its catalog. */
let listed: string[];
/** The Nomad clients that nodes sign as theirs. */
let clients: Map<string, string>;

beforeEach(() => {
  nomad = new Nomad();
  ending = new AbortController();
  warned = [];
  noted = new Map();
  limits = new Map();
  failed = [];
  listed = ["node-1", "node-2"];
  clients = new Map([["node-1", "client-of-node-1"]]);
});
afterEach(async () => {
  ending.abort();
  await running;
});

function begin(more: Some<LeaderDeps> = {}): void {
  const log = () => {};
  const logger = {
    debug: log,
    info: log,
    error: log,
    warn: (fields: object, message: string) =>
      void (message.startsWith("could not check or move") && warned.push(fields)),
  } as unknown as Logger;
  const read = async <T>(value: T, { index, signal }: BlockingCallOptions = {}) =>
    index === undefined ? { value, index: "1", lastContactMs: 0, knownLeader: true } : forever(signal);
  const node = (name: string) => ({ node: name, nodeId: "", datacenter: "dc1", address: "" });
  const consul: Pick<ConsulApi, "nodes" | "failedNodes"> = {
    nodes: (options) => read(listed.map(node), options),
    failedNodes: async (options) => ({ ...(await read(failed, options)), filteredByAcl: true }),
  }; // as Consul 1.20 says if another service's check was withheld
  const select = async ({ job, limits: asked, mayTake }: SelectionRequest): Promise<NodeChoice | undefined> => {
    limits.set(job, asked);
    const name = ["node-1", "node-2"].find((one) => mayTake?.(one));
    const nomadNodeId = clients.get(name ?? "") ?? `client-of-${name ?? ""}`;
    return name === undefined
      ? undefined
      : ({ node: { name }, nomadNodeId, decision: {}, sealed: { id: "1".repeat(32) } } as NodeChoice);
  };
  const locks = {
    hold: (_: string, budget: unknown, act: (at: unknown) => unknown) => act(budget),
  } as unknown as JobLocks;
  const leader = new PlacementLeader({
    nomad: nomad.api as unknown as NomadJobs,
    consul,
    clock,
    logger,
    random: () => 0,
    selection: { nomadClientIds: async () => clients },
    placement: new JobPlacement(
      someParts({
        nomad: nomad.api as unknown as NomadJobs,
        selection: { select },
        locks,
        logger,
        reservations: { release: async () => {} },
        wasm: {},
        decisions: { store: async () => {} },
      }),
      {
        check: async (choice) => void (choice.stop = { afterMs: 30_000, withinMs: 30_000, clause: {} }),
      },
    ),
    policies: { check: async () => {}, resultsFor: () => undefined, forget: () => {} } as unknown as PolicyWatch,
    lock: {
      hold: async () => true,
      stillHeld: async () => true,
      release: async () => {},
      publishBlockedMoves: async (all: ReadonlyMap<string, string>) => void (noted = all),
    } as unknown as LeaderLock,
    health: new HealthLog({ dependency: "placement", logger, clock }),
    metrics: allMetrics({ defaults: false }),
    outcomes: { recordRun: () => {} },
    leftOut: { add: () => {} },
    settings: { nomadDownAfterMs: 20_000 },
    ...more,
  } satisfies Some<LeaderDeps> as LeaderDeps);
  running = leader.run(ending.signal);
}

const at = (id: string) => nomad.jobs.get(id)?.node;

test.each<[string, string, (signal?: AbortSignal) => Promise<never>, number]>([
  ["Nomad refuses its plan", "plan ibrl-bad", () => Promise.reject(refused), 1],
  [
    "its document is not one of Nomad's",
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
])("where one job fails, as %s, the others are moved, and it is told once", async (_, call, fail, told) => {
  nomad.add("ibrl-bad", "failed");
  for (let i = 0; i < 20; i++) nomad.add(`ibrl-good-${String(i)}`, "failed");
  nomad.failing.set(call, fail);
  begin();
  const tries = () => nomad.asked.filter((asked) => asked === call).length;
  await eventually(
    () => {
      expect([...nomad.jobs.values()].filter(({ node }) => node === "node-2")).toHaveLength(20);
      expect(tries()).toBeGreaterThan(told === 0 ? 0 : 2);
    },
    { everyMs: 10 },
  );
  expect(at("ibrl-bad")).toBe("node-1");
  expect(warned.map(({ job }) => job)).toEqual(Array(told).fill("ibrl-bad"));
});

test("why a workload finds no node is noted for the listings, until it has one", async () => {
  nomad.add("ibrl-bad", "failed");
  nomad.failing.set("plan ibrl-bad", () => Promise.reject(refused));
  begin();
  await eventually(() => expect([...noted]).toEqual([["ibrl-bad", refused.message]]), { everyMs: 10 });
  nomad.failing.clear();
  await eventually(() => expect([at("ibrl-bad"), noted.size]).toEqual(["node-2", 0]), { everyMs: 10 });
});

test("a node that Nomad has forgotten is gone: the others' failover goes on, and its own exclusive work moves once its client must have ended it", async () => {
  failed = ["node-1"];
  nomad.failing.set("node client-of-node-1", () => Promise.reject(gone));
  nomad.add("ibrl-exclusive", "lost");
  nomad.add("ibrl-overlap", "lost", true);
  begin();
  await eventually(() => expect(at("ibrl-overlap")).toBe("node-2"), { everyMs: 10 });
  const overlapAtMs = clock.nowMs();
  expect(at("ibrl-exclusive")).toBe("node-1");
  await eventually(() => expect(at("ibrl-exclusive")).toBe("node-2"), { everyMs: 10 });
  expect(clock.nowMs() - overlapAtMs).toBeGreaterThan(30_000);
});

test("a node that vanishes from Consul's catalog may have failed: exclusive work waits until Nomad must have noticed", async () => {
  listed = ["node-2"];
  nomad.add("ibrl-exclusive", "running");
  nomad.add("ibrl-overlap", "running", true);
  begin();
  await eventually(() => expect(at("ibrl-overlap")).toBe("node-2"), { everyMs: 10 });
  const overlapAtMs = clock.nowMs();
  await eventually(() => expect(at("ibrl-exclusive")).toBe("node-2"), { everyMs: 10 });
  expect(clock.nowMs() - overlapAtMs).toBeGreaterThan(35_000);
});

test("what was lost on a node that is alive stays for its Nomad client to come back, or is started there again where the node has a new one", async () => {
  nomad.add("ibrl-0", "lost");
  begin();
  await clock.sleep(30_000);
  expect(at("ibrl-0")).toBe("node-1");
  ending.abort();
  await running;
  ending = new AbortController();
  clients.set("node-1", "new-client");
  begin();
  await eventually(() => expect(nomad.jobs.get("ibrl-0")).toMatchObject({ node: "new-client", status: "running" }), {
    everyMs: 10,
  });
});

test("after a move, a batch program that could not start is tried on the next node; one that ran and failed is over", async () => {
  for (const id of ["ibrl-unstarted", "ibrl-ran"]) nomad.add(id, "failed", false, { batch: true, moves: 1 });
  nomad.ends.set("ibrl-unstarted", { type: "Driver Failure", message: "no such file", atNs: 1 });
  nomad.ends.set("ibrl-ran", { type: "Terminated", message: "", atNs: 1, exitCode: 1 });
  begin();
  await eventually(() => expect(at("ibrl-unstarted")).toBe("node-2"), { everyMs: 10 });
  await clock.sleep(10_000);
  expect([at("ibrl-ran"), nomad.asked.filter((call) => call === "allocations ibrl-ran").length]).toEqual(["node-1", 1]);
});

test("a workload that a placer with a clock an hour ahead placed is moved at once", async () => {
  nomad.add("ibrl-ahead", "failed", false, { atMs: Math.ceil(clock.nowMs()) + 3_600_000 });
  begin();
  await eventually(() => expect(at("ibrl-ahead")).toBe("node-2"), { everyMs: 10 });
});

test("a job without an allocation is moved if Nomad has refused it, and not while its scheduler is busy", async () => {
  for (const id of ["ibrl-refused", "ibrl-queued"]) nomad.add(id, "unplaced");
  nomad.queued.add("ibrl-queued");
  begin();
  await eventually(() => expect(at("ibrl-refused")).toBe("node-2"), { everyMs: 10 });
  await clock.sleep(10_000);
  expect(at("ibrl-queued")).toBe("node-1");
  nomad.queued.clear();
  await eventually(() => expect(at("ibrl-queued")).toBe("node-2"), { everyMs: 10 });
});

test("the limits of the policy give way for work that runs nowhere, and not for work that runs on a node that breaks them", async () => {
  nomad.add("ibrl-failed", "failed");
  nomad.add("ibrl-running", "running");
  const violations = {
    violationOf: (node: string) =>
      node === "node-1" ? { broken: ["max_latency_ms"], brokenForMs: 61_000 } : undefined,
    isStableTarget: () => true,
  };
  const check = () => clock.sleep(1_000);
  begin({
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

test("a leader that has lost the lock meanwhile moves nothing", async () => {
  nomad.add("ibrl-0", "failed");
  let asked = 0;
  const lock = {
    hold: async () => true,
    stillHeld: async () => (asked++, false),
    release: async () => {},
    publishBlockedMoves: async () => {},
  };
  begin({ lock: lock as unknown as LeaderLock });
  await eventually(() => expect(asked).toBeGreaterThan(1), { everyMs: 10 });
  expect(at("ibrl-0")).toBe("node-1");
});

test("while nothing changes nothing is asked for", async () => {
  for (let i = 0; i < 5; i++) nomad.add(`ibrl-${String(i)}`, "running");
  begin();
  await eventually(() => expect(nomad.lists).toEqual({ jobs: 2, allocations: 2 }), { everyMs: 10 }); // the list, and the wait for the next one
  const asked = nomad.asked.length;
  await clock.sleep(20_000);
  expect([nomad.lists, nomad.asked.length]).toEqual([{ jobs: 2, allocations: 2 }, asked]);
  nomad.put("ibrl-0", { ...(nomad.jobs.get("ibrl-0") ?? { node: "", meta: new Map() }), status: "failed" });
  await eventually(() => expect(at("ibrl-0")).toBe("node-2"), { everyMs: 10 });
  expect(nomad.asked.slice(asked).filter((call) => !call.endsWith(" ibrl-0"))).toEqual([]);
});

test("a list that cannot be read is a dependency that is down, and is read again", async () => {
  nomad.add("ibrl-0", "failed");
  let fails = true;
  const told: string[] = [];
  const logger = {
    info: (_: object, message: string) => told.push(message),
    warn: (_: object, message: string) => told.push(message),
    error: () => {},
  };
  const node = (name: string) => ({ node: name, nodeId: "", datacenter: "dc1", address: "" });
  begin({
    health: new HealthLog({ dependency: "placement", logger, clock }),
    consul: {
      nodes: async () => {
        if (fails) throw new ConsulError("no-leader", "catalog.nodes", "No cluster leader");
        return { value: ["node-1", "node-2"].map(node), index: "1", lastContactMs: 0, knownLeader: true };
      },
      failedNodes: async () => ({ value: [], index: "1", lastContactMs: 0, knownLeader: true }),
    },
  });
  await eventually(() => expect(told).toEqual(["Dependency is down"]), { everyMs: 10 });
  expect(at("ibrl-0")).toBe("node-1");
  fails = false;
  await eventually(
    () => expect([at("ibrl-0"), ...told]).toEqual(["node-2", "Dependency is down", "Dependency is up"]),
    { everyMs: 10 },
  );
});

test("thousands of checks leave nothing in memory", async () => {
  const [warmUp, counted] = [500, 4_000];
  nomad.add("ibrl-0", "running");
  let checks = 0;
  let heldBefore = 0;
  let nowMs = 0;
  const over = new Promise<number>((resolve) => {
    const hold = async () => {
      checks += 1;
      if (checks === warmUp) heldBefore = heldBytes();
      if (checks === warmUp + counted) resolve(heldBytes() - heldBefore);
      return true;
    };
    begin({
      clock: {
        nowMs: () => nowMs,
        monoMs: () => nowMs,
        sleep: async (ms) => {
          await immediate();
          nowMs += ms;
        },
      },
      lock: {
        hold,
        stillHeld: async () => true,
        release: async () => {},
        publishBlockedMoves: async () => {},
      } as unknown as LeaderLock,
    });
  });
  expect(await over).toBeLessThan(800_000); // 0.1 MB. If the leader makes its signals with AbortSignal.any, 2.6 MB
}, 60_000);
