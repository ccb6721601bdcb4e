import { Registry } from "prom-client";
import { ConsulError, type Member } from "../../../../src/agents/consul/api.js";
import { CONTROLLER_NODE, pinKey, skippedNodesKey } from "../../../../src/beacon/records/consul-documents.js";
import type { SignedNotice } from "../../../../src/beacon/records/codecs/watchdog-codec.js";
import type { RecordDigest } from "../../../../src/beacon/records/record-digest.js";
import { leaderLockKey } from "../../../../src/features/placement/leader/leader-lock.js";
import {
  forgetWrittenPolicies,
  readWrittenPolicies,
} from "../../../../src/features/steering/ranks/policies/written-policies.js";
import {
  deleteStoredScope,
  storeSkippedNodes,
  storeUnattendedScope,
} from "../../../../src/features/placement/install/stored-scope.js";
import { Watchdog } from "../../../../src/features/watchdog/watchdog.js";
import { encodeLeaderProblem, leaderProblemKey } from "../../../../src/features/placement/leader/leader-problem.js";
import { storePause } from "../../../../src/features/placement/leader/pause.js";
import { LeaderWatch, type LeaderWatchDeps } from "../../../../src/features/watchdog/leader-watch.js";
import { createWatchdogMetrics } from "../../../../src/features/watchdog/metrics.js";
import { NewClients, type NewClientsDeps } from "../../../../src/features/watchdog/new-clients.js";
import { ClientLookup } from "../../../../src/features/watchdog/client-lookup.js";
import { IneligibleClients } from "../../../../src/features/watchdog/ineligible-clients.js";
import { ledgerKey } from "../../../../src/features/placement/leader/ledger-key.js";
import type { LostSidecar } from "../../../../src/features/placement/install/stopped-sidecars.js";
import { encodeLedger, type LedgerEntry } from "../../../../src/features/steering/ledger.js";
import { noticesKey } from "../../../../src/features/steering/notices/stored-notices.js";
import type { ClientDetails } from "../../../../src/agents/nomad/admin/clients.js";
import { KvStore } from "../../../harness/kv-store.js";
import { manualClock } from "../../../harness/manual-clock.js";

const { signal } = new AbortController();
const member = (name: string, more: Partial<Member> = {}): Member => ({
  name,
  address: "192.0.2.1",
  status: "alive",
  ...more,
});

const SCOPE = { pool: "default", datacenters: ["eu-*"], excluded: ["id-excluded"], state: "volume", downloads: [] };
const SERVED_CLIENT: Partial<ClientDetails> = {
  isReady: true,
  isEligible: true,
  pool: "default",
  datacenter: "eu-1",
  consulDatacenter: "dc2",
  architecture: "arm64",
  hasExecDriver: true,
  hasVolumePlugin: true,
};

/** The sidecars are n0, n1 and so on, in the order of their key IDs. */
function cluster(sidecars = 3) {
  const [kv, clock] = [new KvStore(), manualClock()];
  const names = Array.from({ length: sidecars }, (_, i) => `n${i}`);
  const nodes = new Map(names.map((name, i) => [name, { keyId: String(i).padStart(16, "0") } as RecordDigest]));
  const world = {
    lock: "free" as "free" | "held" | "unreadable",
    lockValue: {},
    reads: 0,
    clientReads: 0,
    gauge: undefined as unknown,
    dead: new Set<string>(),
    /** The IDs of the clients that have an allocation of the sidecar. */
    allocated: [] as string[],
    allocationReads: 0,
    evicted: [] as { node: string; job: string }[],
    lost: [] as LostSidecar[],
    certificateNotice: undefined as SignedNotice | undefined,
  };
  const members = names.map((name) => member(name));
  const consul: NewClientsDeps["consul"] & LeaderWatchDeps["consul"] = {
    kvGet: async (key) => {
      world.reads += 1;
      if (world.lock === "unreadable") throw new ConsulError("no-leader", "kv.get", "no leader");
      const read = await kv.kvGet(key);
      if (key !== leaderLockKey("dc2") || world.lock === "free") return read;
      return {
        ...read,
        value: { key, value: Buffer.from(JSON.stringify(world.lockValue)), modifyIndex: "1", session: "s" },
      };
    },
    kvKeys: (prefix) => ((world.reads += 1), kv.kvKeys(prefix)),
    kvPut: () => Promise.reject(new Error("the watchdog must not write")),
    kvDelete: () => Promise.reject(new Error("the watchdog must not write")),
  };
  const clients: ClientDetails[] = [];
  const nomad: NewClientsDeps["nomad"] & ConstructorParameters<typeof ClientLookup>[0] = {
    clientsOnConsulNodes: async (wanted) =>
      clients.filter(({ consulNode = "" }) => wanted.includes(consulNode)).map(({ id }) => ({ id, modifyIndex: 1 })),
    evictions: {
      newestAllocations: async () => {
        world.allocationReads += 1;
        return world.allocated.map((clientId) => ({
          id: "5f0c11aa-77",
          clientId,
          createIndex: 1,
          isEvicted: false,
          isLost: false,
        }));
      },
    },
    clientDetails: async (id) => ((world.clientReads += 1), clients.find((one) => one.id === id)),
  };
  const addClient = (name: string, more: Partial<ClientDetails> = {}, inConsul: Partial<Member> = {}) => {
    members.push(member(name, inConsul));
    clients.push({ ...SERVED_CLIENT, id: `id-${name}`, consulNode: name, ...more } as ClientDetails);
  };
  const registry = new Registry();
  const metrics = createWatchdogMetrics(registry);
  metrics.placementLockHeld.set = (value) => void (world.gauge = value);
  const samples = async () => (await registry.metrics()).match(/^hypercore.*/gm) ?? [];
  const watchdogOn = (node: string) =>
    new Watchdog({
      newClients: new NewClients({ consul, nomad, clock, lookup: new ClientLookup(nomad) }),
      ineligibleClients: new IneligibleClients({ consul, clock, lookup: new ClientLookup(nomad) }),
      self: { nodeRef: { node, datacenter: "dc2" } },
      peerRecords: { nodes, members, isAlive: (name) => !world.dead.has(name) },
      leader: new LeaderWatch({ consul, clock, metrics }),
      stopped: { evicted: world.evicted, lost: world.lost, update: async () => {} },
      certificateNotice: async () => world.certificateNotice,
    });
  const watchdog = watchdogOn("n0");
  const runFor = async (seconds: number) => {
    for (const endMs = clock.ms + seconds * 1_000; clock.ms < endMs; clock.ms += watchdog.intervalMs)
      await Promise.allSettled([watchdog.check(signal), watchdog.checkClients(signal)]);
    return watchdog.stateFields();
  };
  const writeRanks = async () => (await readWrittenPolicies(kv, "dc2", signal)).store(["near-pg"]);
  return { kv, clock, world, names, nodes, members, addClient, watchdogOn, runFor, writeRanks, samples };
}

describe("Watchdog", () => {
  test("reports nothing in a cluster without ranks", async () => {
    const { world, runFor } = cluster();
    expect([await runFor(300), world.gauge]).toEqual([{}, undefined]);
  });

  test("reports ranks without a leader, until one leads", async () => {
    const { world, clock, runFor, writeRanks } = cluster();
    await writeRanks();
    const leaderlessSinceMs = clock.nowMs();
    expect([await runFor(40), world.gauge]).toEqual([{ leaderlessSinceMs }, false]);
    world.lock = "held";
    expect([await runFor(10), world.gauge]).toEqual([{}, true]);
  });

  test.each(["held", "unreadable"] as const)("starts to count again whenever the lock is %s", async (state) => {
    const { world, runFor, writeRanks } = cluster();
    await writeRanks();
    for (let round = 0; round < 3; round++) {
      world.lock = "free";
      expect(await runFor(30)).toEqual({});
      world.lock = state;
      expect([await runFor(10), world.gauge]).toEqual([{}, state === "held" || undefined]);
    }
  });

  test("ends its report when the ranks have been removed", async () => {
    const { kv, world, runFor, writeRanks } = cluster();
    await writeRanks();
    expect(await runFor(60)).toHaveProperty("leaderlessSinceMs");
    await forgetWrittenPolicies(kv, "dc2");
    expect([await runFor(10), world.gauge]).toEqual([{}, undefined]);
  });

  test("reports the stored reason for a free lock, in a form that a record can hold", async () => {
    const { kv, runFor, writeRanks } = cluster();
    await writeRanks();
    const problem = { host: "n1", isController: true, isRefused: false, error: "no\nanswer" };
    await kv.kvPut(leaderProblemKey("dc2"), encodeLeaderProblem(problem));
    expect((await runFor(40)).leaderProblem).toEqual({ ...problem, error: "no\ufffdanswer" });
  });

  test("reports a pause until it ends, and as unconfirmed once a leader of release 0.8 has taken over", async () => {
    const { kv, world, runFor } = cluster();
    const untilMs = 100_000;
    await storePause(kv, "dc2", untilMs);
    Object.assign(world, { lock: "held", lockValue: { pausedUntilMs: untilMs } });
    expect(await runFor(10)).toEqual({ pause: { untilMs, isConfirmed: true } });
    world.lockValue = { node: CONTROLLER_NODE };
    expect(await runFor(10)).toEqual({ pause: { untilMs, isConfirmed: true } });
    expect(await runFor(10)).toEqual({ pause: { untilMs, isConfirmed: false } });
    expect(await runFor(80)).toEqual({});
  });

  test.each([{ lock: "free" }, { lock: "unreadable" }, { lockValue: { node: "n1", ranks: [{ policy: "near-pg" }] } }])(
    "exports the gauges of a leading controller, until %j",
    async (change) => {
      const { kv, world, runFor, samples } = cluster();
      await kv.kvPut(
        noticesKey("dc2"),
        JSON.stringify({ frozenRanks: [{ policy: "lost", reason: "", sinceMs: 1, isDue: true }] }),
      );
      world.lock = "held";
      world.lockValue = {
        node: CONTROLLER_NODE,
        ranks: [{ policy: "near-pg", problem: "no instance" }],
        down: [{ id: "ibrl-1", name: "web", reason: "exit 1", sinceMs: 0 }],
        stuck: { "moved-too-often": 1, "may-live": 0, "no-node": 0 },
        staying: [{ reason: "call-failed", count: 250 }],
        moves: [{ goal: "spread", outcome: "missed", count: 7 }],
      };
      await runFor(80);
      expect(await samples()).toEqual(
        expect.arrayContaining([
          'hypercore_ibrl_ranks_current{policy="near-pg"} 0',
          'hypercore_ibrl_ranks_current{policy="lost"} 0',
          'hypercore_ibrl_workload_down_seconds{id="ibrl-1",workload="web",reason="exit 1"} 70',
          'hypercore_ibrl_workloads_stuck{state="moved-too-often"} 1',
          'hypercore_ibrl_allocations_staying{reason="call-failed"} 250',
          'hypercore_ibrl_allocation_moves_total{goal="spread",outcome="missed"} 7',
        ]),
      );
      Object.assign(world, change);
      await runFor(10);
      expect(await samples()).toEqual([]);
    },
  );

  test("lets five of 1,000 sidecars read the lock, the pause and the notices, also after the first five have died", async () => {
    const { world, names, watchdogOn } = cluster(1_000);
    world.lock = "held";
    for (const dead of [[], names.slice(0, 5)]) {
      Object.assign(world, { reads: 0, dead: new Set(dead) });
      for (const name of names.slice(dead.length)) await watchdogOn(name).check(signal);
      expect(world.reads).toBe(5 * 3);
    }
  });

  test("names the live clients that never had a sidecar and that the install has not seen, while its list exists", async () => {
    const { kv, members, runFor } = cluster();
    members.push(member("server", { serverId: "id" }), member("gone", { status: "failed" }));
    members.push(...["windows", "stopped", "new-d", "new-c", "new-b", "new-a"].map((name) => member(name)));
    await kv.kvPut(pinKey("dc2", "stopped"), "pin");
    expect(await runFor(30)).toEqual({});
    await storeSkippedNodes(kv, "dc2", ["windows"]);
    expect(await runFor(900)).toEqual({ newClients: { count: 4, first: ["new-a", "new-b", "new-c"] } });
    await deleteStoredScope(kv, "dc2");
    expect(await runFor(60)).toEqual({});
    await kv.kvPut(skippedNodesKey("dc2"), '{"nodes": 7}');
    expect(await runFor(60)).toEqual({});
  });

  test("signs a notice for the Nomad clients that the install would serve, from ten minutes until they have a sidecar", async () => {
    const { kv, world, nodes, members, addClient, runFor } = cluster();
    await storeSkippedNodes(kv, "dc2", [], SCOPE);
    members.push(...Array.from({ length: 120 }, (_, i) => member(`database-${i}`)));
    const leftOut = [{ pool: "gpu" }, { datacenter: "us-1" }, { hasExecDriver: false }, { isEligible: false }];
    for (const [i, more] of leftOut.entries()) addClient(`other-${i}`, more);
    for (const name of ["excluded", "new"]) addClient(name);
    const waiting = { count: 1, first: ["new"] };
    expect(await runFor(570)).toEqual({ newClients: waiting });
    world.lock = "unreadable";
    expect((await runFor(300)).notices).toMatchObject([{ kind: "clients-waiting", ...waiting }]);
    nodes.set("new", { keyId: "f" } as RecordDigest);
    expect([await runFor(30), world.clientReads]).toEqual([{}, 6]);
  });

  test("takes a client under a pinned name for new, unless its sidecar has only stopped", async () => {
    const { kv, world, addClient, runFor } = cluster();
    await storeSkippedNodes(kv, "dc2", [], SCOPE);
    for (const name of ["reused", "updating"]) {
      addClient(name);
      await kv.kvPut(pinKey("dc2", name), "pin");
    }
    world.allocated = ["id-updating", "id-predecessor"];
    expect(await runFor(300)).toEqual({ newClients: { count: 1, first: ["reused"] } });
    expect((await runFor(330)).notices).toMatchObject([
      { kind: "clients-waiting", first: ["reused"] },
      { kind: "sidecar-missing", first: ["updating"] },
    ]);
  });

  test("signs the notice at once if half of the clients wait for an install, unless one is running", async () => {
    const { kv, world, addClient, runFor } = cluster();
    await storeSkippedNodes(kv, "dc2", [], SCOPE);
    for (const name of ["a", "b"]) addClient(name);
    expect((await runFor(60)).notices).toBeUndefined();
    world.dead.add("n2");
    expect((await runFor(30)).notices).toMatchObject([{ kind: "clients-waiting", count: 2 }]);
    world.allocated = ["id-a", "id-b"];
    expect((await runFor(60)).notices).toBeUndefined();
  });

  test.each([
    { allocated: ["id-stuck"], reason: "5f0c11aa" },
    { allocated: [], reason: "" },
  ])(
    "gives an unattended sidecar ten minutes to start, and then names the allocation $reason",
    async ({ allocated, reason }) => {
      const { kv, world, nodes, addClient, runFor } = cluster(1);
      await storeUnattendedScope(kv, "dc2", SCOPE);
      await kv.kvPut(pinKey("dc2", "stuck"), "pin");
      for (const name of ["stuck", "excluded"]) addClient(name);
      world.allocated = allocated;
      expect([await runFor(300), world.allocationReads]).toEqual([{}, 0]);
      addClient("starting");
      expect(await runFor(300)).toEqual({});
      expect(await runFor(30)).toEqual({
        notices: [{ kind: "sidecar-missing", count: 1, first: ["stuck"], sinceMs: 0, reason }],
      });
      nodes.set("stuck", { keyId: "f" } as RecordDigest);
      expect(await runFor(30)).toEqual({});
    },
  );

  describe.each<[string, typeof storeUnattendedScope]>([
    ["an unattended install", storeUnattendedScope],
    ["an upload", (kv, datacenter, scope) => storeSkippedNodes(kv, datacenter, [], scope)],
  ])("after %s", (_, store) => {
    test.each([
      { knownObstacles: [{ pool: "windows", reason: "lacks the driver exec" }], first: ["linux", "x86"] },
      { knownObstacles: [], first: ["linux", "windows", "x86"] },
      { first: undefined },
    ])("reports the new obstacles of $first after ten minutes", async ({ first, ...known }) => {
      const { kv, world, addClient, runFor } = cluster(1);
      await store(kv, "dc2", { ...SCOPE, pool: "all", ...known });
      for (const name of ["linux", "excluded"]) addClient(name, { hasExecDriver: false });
      addClient("windows", { pool: "windows", hasExecDriver: false });
      addClient("x86", { pool: "windows", architecture: "386" });
      addClient("namesake", { consulDatacenter: "dc3" });
      world.allocated = ["id-linux"];
      expect(await runFor(600)).toEqual({});
      const notices = first && [{ kind: "sidecar-missing", count: first.length, first, sinceMs: 0, reason: "" }];
      expect(await runFor(30)).toEqual({ notices });
    });
  });

  describe("with an ineligible client", () => {
    async function withLostSidecars(clients: Record<string, Partial<ClientDetails>>, inConsul: Partial<Member> = {}) {
      const made = cluster();
      await storeSkippedNodes(made.kv, "dc2", [], SCOPE);
      for (const [name, more] of Object.entries(clients)) {
        await made.kv.kvPut(pinKey("dc2", name), "pin");
        made.addClient(name, { isEligible: false, ...more }, inConsul);
      }
      return made;
    }

    test.each([{}, { serverId: "1" }])("names the member %j without a notice, until it has a sidecar", async (more) => {
      const { nodes, runFor } = await withLostSidecars({ rebooted: {}, drained: {} }, more);
      expect(await runFor(900)).toEqual({
        ineligibleClients: [{ cause: "other", count: 2, first: ["drained", "rebooted"], clientId: "id-drain" }],
      });
      for (const name of ["drained", "rebooted"]) nodes.set(name, { keyId: "f" } as RecordDigest);
      expect(await runFor(30)).toEqual({});
    });

    test.each<[Partial<LedgerEntry>, boolean, string]>([
      [{ phase: "ineligible" }, false, "ibrl"],
      [{ phase: "enabling" }, false, "ibrl"],
      [{ phase: "operator" }, false, "other"],
      [{ isDryRun: true }, false, "other"],
      [{ clientId: "id-b" }, false, "other"],
      [{ clientId: "id-b" }, true, "drain"],
    ])("with the ledger's entry %j and draining %s, gives the cause %s", async (entry, isDraining, cause) => {
      const { kv, runFor } = await withLostSidecars({ a: { isDraining } });
      const held = { node: "a", clientId: "id-a", atMs: 1, reason: "", clientIndex: 1, lastDrain: "", isDryRun: false };
      await kv.kvPut(
        ledgerKey("dc2"),
        encodeLedger({ notes: [{ ...held, phase: "ineligible", ...entry }], moves: [], actions: [] }),
      );
      expect((await runFor(30)).ineligibleClients).toMatchObject([{ cause, first: ["a"] }]);
    });

    test("tells a drained client from one that is only ineligible", async () => {
      const { runFor } = await withLostSidecars({ a: {}, b: { wasDrained: true } });
      expect((await runFor(30)).ineligibleClients).toMatchObject([
        { cause: "other", first: ["a"] },
        { cause: "drained", first: ["b"] },
      ]);
    });

    test("leaves out one that is down, outside the install, or has never had a sidecar", async () => {
      const { addClient, runFor } = await withLostSidecars({
        excluded: {},
        down: { isReady: false },
        windows: { hasExecDriver: false },
        namesake: { consulDatacenter: "dc3" },
      });
      addClient("new", { isEligible: false });
      expect(await runFor(900)).toEqual({});
    });

    test("asks about a dedicated server only once", async () => {
      const { world, members, runFor } = await withLostSidecars({});
      const readsIn = async (seconds: number) => ((world.reads = 0), await runFor(seconds), world.reads);
      await runFor(300);
      const usual = await readsIn(600);
      members.push(member("server", { serverId: "1" }));
      await runFor(30);
      expect(await readsIn(600)).toBe(usual);
    });
  });

  test("reports an evicted sidecar only as evicted", async () => {
    const { kv, world, addClient, runFor } = cluster();
    await storeSkippedNodes(kv, "dc2", [], SCOPE);
    addClient("full");
    world.evicted.push({ node: "full", job: "logs" });
    expect(Object.keys(await runFor(900))).toEqual(["evictions"]);
  });

  test("reports a lost sidecar at once, and only as lost", async () => {
    const { kv, world, addClient, runFor } = cluster();
    await storeSkippedNodes(kv, "dc2", [], SCOPE);
    addClient("late");
    const client = { id: "id-late", name: "late", pool: "default", datacenter: "eu-1" };
    world.lost.push({ node: "late", client, sinceMs: 7 });
    const report = { notices: [{ kind: "sidecar-lost", count: 1, first: ["late"], sinceMs: 7, reason: "" }] };
    expect(await runFor(30)).toEqual(report);
    expect(await runFor(900)).toEqual(report);
  });

  test("signs the notice of a certificate in a cluster without placement", async () => {
    const { world, runFor } = cluster();
    world.certificateNotice = { kind: "certificate-expiring", count: 1, first: ["the CA"], sinceMs: 5, reason: "" };
    expect(await runFor(30)).toEqual({ notices: [world.certificateNotice] });
  });

  test("does not let the URL of a download reach Consul with the install's scope", async () => {
    const { kv } = cluster();
    const downloads = [{ architecture: "amd64", url: "https://user:secret@example.com/" }];
    await storeSkippedNodes(kv, "dc2", [], { ...SCOPE, downloads });
    const stored = Buffer.from((await kv.kvGet(skippedNodesKey("dc2"))).value?.value ?? []).toString();
    expect(JSON.parse(stored)).toEqual({ nodes: [], scope: { ...SCOPE, downloads: [{ architecture: "amd64" }] } });
  });

  test("signs the leader's due notices, the oldest first, and keeps them without a leader or without Consul", async () => {
    const { kv, world, runFor, writeRanks } = cluster();
    await writeRanks();
    const frozenRanks = [5, 4, 3, 2, 1].map((i) => ({ policy: `p${i}`, reason: `a\n${i}`, sinceMs: i, isDue: i < 5 }));
    await kv.kvPut(noticesKey("dc2"), JSON.stringify({ frozenRanks }));
    for (const lock of ["held", "free", "unreadable"] as const) {
      world.lock = lock;
      expect((await runFor(60)).notices).toEqual([
        { kind: "ranks-frozen", count: 4, first: ["p1", "p2", "p3"], sinceMs: 1, reason: "a\ufffd1" },
      ]);
    }
  });
});
