/** Plays changes of Consul's members to the keeper of the roster, and asks a reader which nodes it misses. */
import type { Member, MemberStatus } from "../../../../../src/agents/consul/api.js";
import type { Lapse } from "../../../../../src/beacon/incidents/gaps.js";
import { stateDocument, stateKey } from "../../../../../src/beacon/records/consul-documents.js";
import type { NodeState } from "../../../../../src/beacon/records/record.js";
import { DAY_MS } from "../../../../../src/base/text/time-text.js";
import { LeavingServers } from "../../../../../src/features/incidents/store/leaving-servers.js";
import { RosterKeeper } from "../../../../../src/features/incidents/store/roster-keeper.js";
import { deadServersOf, serversMissingFromQuorum } from "../../../../../src/sidecar/view/missing-nodes.js";
import { MissingReader } from "../../../../../src/sidecar/view/missing-reader.js";
import { retireInRoster } from "../../../../../src/sidecar/view/retire-node.js";
import { rosterKey } from "../../../../../src/sidecar/view/roster.js";
import { consulRead } from "../../../../harness/consul-reads.js";
import { KvStore } from "../../../../harness/kv-store.js";
import { identity, NOW_MS, verifiedState } from "../../../../harness/records.js";
import { manualClock } from "../../../../harness/manual-clock.js";

/** A server that is `draining` has left and still runs. Names that begin with "s" are servers. */
type Changes = Record<string, MemberStatus | "draining" | "forgotten">;

function fixture(servers: number, bootstrapExpect = servers) {
  const names = [...Array.from({ length: servers }, (_, i) => `s${i + 1}`), "c1", "c2", "c3"];
  const states: Changes = Object.fromEntries(names.map((name) => [name, "alive"]));
  const members = () =>
    Object.entries(states).flatMap(([name, state]): Member[] => {
      const tags = name.startsWith("s") && { serverId: name, bootstrapExpect };
      return state === "forgotten"
        ? []
        : [{ name, address: "", status: state === "draining" ? "left" : state, ...tags }];
    });
  const catalog = () =>
    members()
      .filter(({ status }) => status !== "left")
      .map(({ name }) => ({ node: name, nodeId: name, address: "", datacenter: "dc1" }));
  const clock = manualClock(NOW_MS);
  const agent = { hasRestarted: false, healthReads: 0 };
  const consul = Object.assign(new KvStore(), {
    members: async () => members().filter(({ status }) => !agent.hasRestarted || status === "alive"),
    failedNodes: async () => {
      agent.healthReads += 1;
      return consulRead(Object.keys(states).filter((name) => states[name] === "failed"));
    },
  });
  const lease = { isHeld: true, lapse: undefined as Lapse | undefined };
  const faultOf = (node: string) => (states[node] === "failed" ? ({ what: "node-down" } as const) : undefined);
  let startedAtMs = NOW_MS - 3_600_000;
  const newKeeper = () =>
    new RosterKeeper({
      hasHadServersSince: (atMs) => startedAtMs < atMs,
      consul,
      clock,
      lease,
      trust: {
        trustOf: ({ record }) => (record.node === "c3" ? { trust: "unlisted" } : { trust: "pinned", by: "cluster" }),
      },
      readCatalog: async () => ({
        datacenter: "dc1",
        nodes: catalog(),
        sidecars: new Map(catalog().map(({ node }) => [node, faultOf(node)])),
      }),
      leaving: new LeavingServers({
        consul,
        self: { nodeRef: { node: "c1", datacenter: "dc1" } },
        isAgentRunning: async ({ name }) => states[name] === "draining",
      }),
    });
  let keeper = newKeeper();
  /** Returns the faults of the missing nodes by name, two rounds after the changes. */
  const after = async (changes: Changes, ms = 10_000) => {
    Object.assign(states, changes);
    clock.ms += ms;
    for (let round = 0; round < 2; round += 1) await keeper.round(new AbortController().signal);
    const missing = await new MissingReader({ consul, clock }).read(catalog(), "dc1", {});
    return Object.fromEntries(missing.map(({ node, fault }) => [node, fault]));
  };
  const afterTakeover = (changes: Changes, ms: number) => {
    keeper = newKeeper();
    lease.lapse = { sinceMs: clock.nowMs(), untilMs: clock.nowMs() + ms };
    return after(changes, ms);
  };
  const restart = (inMs: number) => (startedAtMs = clock.nowMs() + inMs);
  const afterPowerCut = (changes: Changes, ms: number) => {
    restart(ms);
    return afterTakeover(changes, ms);
  };
  const store = (state: Partial<NodeState> & { node: string }) =>
    consul.kvPut(stateKey(state.node), stateDocument(verifiedState(state, identity(2))));
  const storeState = (node: string) => store({ node });
  return { agent, consul, clock, lease, members, after, afterTakeover, afterPowerCut, restart, store, storeState };
}

const down = (failureTolerance: number): unknown => expect.objectContaining({ what: "node-down", failureTolerance });

describe("RosterKeeper with MissingReader", () => {
  test.each([
    [3, 3, 0],
    [4, 4, 1],
    [5, 3, 1],
    [7, 7, 2],
  ])("names one dead server of %i with bootstrap_expect %i for a day", async (servers, expected, tolerance) => {
    const { after } = fixture(servers, expected);
    expect(await after({})).toEqual({});
    expect(await after({ s2: "left" })).toEqual({ s2: down(tolerance) });
    expect(await after({ s2: "forgotten" }, DAY_MS - 1)).toEqual({ s2: down(tolerance) });
    expect(await after({})).toEqual({});
  });

  test.each([
    [3, 0],
    [4, 0],
    [5, 1],
  ])("still names a failed server of %i after a restart of the agent, until it is back", async (servers, tolerance) => {
    const { after, agent } = fixture(servers);
    await after({});
    const before = await after({ s3: "failed" });
    expect([before, agent.healthReads]).toEqual([{ s3: down(tolerance) }, 0]);
    agent.hasRestarted = true;
    expect(await after({}, 600_000)).toEqual(before);
    expect(await after({ s3: "alive" })).toEqual({});
  });

  test("names a server that fails while the agent restarts, until it is retired", async () => {
    const { after, agent, consul } = fixture(3);
    await after({});
    agent.hasRestarted = true;
    expect(await after({ s1: "failed" })).toEqual({ s1: down(0) });
    await retireInRoster(consul, { node: "s1", datacenter: "dc1" });
    expect(await after({}, 60_000)).toEqual({});
  });

  test("counts the vote of a failed server until it is removed", async () => {
    const { after } = fixture(5);
    expect(await after({ s1: "failed", s4: "failed" })).toEqual({ s1: down(0), s4: down(0) });
    expect(await after({ s1: "left", s4: "left" })).toEqual({ s1: down(1), s4: down(1) });
  });

  test.each<[string, Changes[]]>([
    ["one by one", [{ s4: "alive" }, { s1: "failed" }, { s1: "left" }, { s5: "alive" }, { s2: "left" }]],
    ["all at once", [{ s4: "alive", s5: "alive", s6: "alive" }, { s1: "left" }, { s2: "left" }, { s3: "left" }]],
    ["after a graceful leave", [{ s1: "draining" }, { s1: "left" }, { s4: "alive" }]],
  ])("is quiet while servers are replaced %s, and then names only a new death", async (_, steps) => {
    const { after } = fixture(3);
    for (const step of [{}, ...steps]) expect(await after(step)).toEqual({});
    expect(await after({ s4: "left" })).toEqual({ s4: down(0) });
  });

  test("follows a cluster that shrinks or grows although bootstrap_expect stays", async () => {
    const { after } = fixture(5);
    for (const step of [{}, { s4: "draining" }, { s5: "draining" }, { s1: "left" }] as Changes[]) await after(step);
    expect(await after({ s6: "alive" })).toEqual({});
    await after({ s1: "alive", s4: "alive", s5: "alive", s7: "alive" });
    await after({}, 3_600_000);
    expect(await after({ s4: "left" })).toEqual({ s4: down(2) });
  });

  test("names a dead server without a writer, also if the roster is invalid", async () => {
    const { after, lease, consul } = fixture(3);
    lease.isHeld = false;
    await consul.kvPut(rosterKey("dc1"), '{"voters": "many"}');
    expect(await after({ s3: "left" })).toEqual({ s3: down(0) });
    expect(await after({ s4: "alive" })).toEqual({});
  });

  test.each([20_000, 3 * DAY_MS])(
    "names the trusted nodes that do not return from a power cut of %i ms",
    async (ms) => {
      const { after, afterPowerCut, storeState, consul } = fixture(3);
      await Promise.all(["c2", "c3", "gone-before-the-update"].map(storeState));
      await after({}, 0);
      const c2 = { what: "node-down", sinceMs: NOW_MS, hasNotReturned: true };
      expect(await afterPowerCut({ s1: "forgotten", c2: "forgotten", c3: "forgotten" }, ms)).toEqual({
        s1: { ...c2, failureTolerance: 0 },
        c2,
      });
      await retireInRoster(consul, { node: "s1", datacenter: "dc1" });
      expect(await after({}, DAY_MS - 1)).toEqual({ c2 });
      expect(await after({})).toEqual({});
    },
  );

  test("dates a server that stays dead from the loss of the quorum, and a later death from itself", async () => {
    const { after, lease } = fixture(5);
    await after({}, 0);
    lease.lapse = { sinceMs: NOW_MS, untilMs: NOW_MS + 200_000 };
    const s4 = { what: "node-down", sinceMs: NOW_MS, failureTolerance: 1 };
    expect(await after({ s4: "failed" }, 200_000)).toEqual({ s4 });
    expect(await after({ s2: "failed" }, 30_000)).toMatchObject({ s2: { sinceMs: NOW_MS + 230_000 } });
  });

  test("shows a node that the writer misses within seconds if the reader has just started", async () => {
    const { after, afterPowerCut, storeState, consul, clock, members } = fixture(3);
    await storeState("c2");
    await after({}, 0);
    const reader = new MissingReader({ consul, clock, peerRecords: { members: members() } });
    expect(await reader.read([], "dc1", {})).toEqual([]);
    await afterPowerCut({ c2: "forgotten" }, 3_000);
    expect(await reader.read([], "dc1", {})).toMatchObject([{ node: "c2" }]);
  });

  test.each(["left", "failed"] as const)("does not miss a client that was %s before Consul forgot it", async (c2) => {
    const { after, storeState } = fixture(3);
    await storeState("c2");
    for (const step of [{}, { c2 }, { c2: "forgotten" }] as Changes[]) expect(await after(step)).toEqual({});
  });

  test("does not miss the clients that are pruned unseen, also if the writer has only just started", async () => {
    const { after, restart, storeState } = fixture(3);
    const spot = Array.from({ length: 400 }, (_, i) => `c-spot-${i}`);
    await Promise.all(spot.slice(0, 8).map(storeState));
    restart(1_000);
    await after(Object.fromEntries(spot.map((name) => [name, "alive"])));
    for (const name of spot.slice(0, 4)) expect(await after({ [name]: "forgotten" }, 3_000)).toEqual({});
    for (const name of spot.slice(4, 8)) {
      await after({ [name]: "failed" }, 2_000);
      expect(await after({ [name]: "forgotten" }, 4_000)).toEqual({});
    }
  });

  test("does not miss the former writer if it was pruned", async () => {
    const { after, afterTakeover, storeState } = fixture(3);
    await storeState("c2");
    await after({}, 0);
    expect(await afterTakeover({ c2: "forgotten" }, 25_000)).toEqual({});
  });

  test("after a night without clients, misses only those that were not drained", async () => {
    const { after, afterPowerCut, store } = fixture(3);
    await Promise.all([store({ node: "c1" }), store({ node: "c2", isDrained: true })]);
    await after({}, 0);
    const missed = await afterPowerCut({ c1: "forgotten", c2: "forgotten" }, 9 * 3_600_000);
    expect(Object.keys(missed)).toEqual(["c1"]);
  });

  test("writes nothing while the members stay as they are", async () => {
    const { after, consul } = fixture(5);
    await after({ s1: "left" });
    const writes = consul.writes.length;
    await after({}, 600_000);
    expect(consul.writes).toHaveLength(writes);
  });
});

describe("deadServersOf", () => {
  test("names a server that autopilot has removed, although a stale catalog has it", async () => {
    const { after, members } = fixture(3);
    await after({ s2: "left" });
    const catalog = [{ node: "s2", nodeId: "s2" }];
    expect(deadServersOf({ members: members(), catalog, roster: undefined, nowMs: NOW_MS })).toMatchObject(catalog);
  });
});

describe("serversMissingFromQuorum", () => {
  test.each([
    [5, ["s1", "s2"], []],
    [5, ["s1", "s2", "s5"], ["s1", "s2", "s5"]],
    [1, ["s1"], ["s1"]],
    [3, ["s1", "s2", "s3", "c2", "c3"], []],
  ])("of %i servers, with %j failed, names %j", async (servers, failed, named) => {
    const { after, members } = fixture(servers);
    await after(Object.fromEntries(failed.map((name) => [name, "failed"])));
    expect(serversMissingFromQuorum(members())).toEqual(named);
  });
});
