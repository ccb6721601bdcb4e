import { portAccessOf } from "../../../../../src/beacon/diagnosis/reach/access.js";
import { clientsOf, type ReachState } from "../../../../../src/beacon/diagnosis/reach/calls.js";
import { workloadPortFindings } from "../../../../../src/beacon/diagnosis/reach/rule.js";
import type { NodeView } from "../../../../../src/beacon/trust/node-view.js";
import {
  type CalledCluster,
  calledStates,
  CONTAINER_PORTS,
  HOST_PORT,
  withoutClosedContainers,
} from "../../../../harness/called-clients.js";
import { NOW_MS } from "../../../../harness/records.js";
import { sampled } from "../../../../harness/sampling.js";

type Case = Omit<CalledCluster, "size"> & { size?: number };

const never = () => false;
const always = () => true;
const EMPTY = { containerPorts: undefined, usesContainerPorts: undefined };
const containersOf1: Case["blocks"] = (_, target, kind) => target === 1 && kind === "container";
const allOf1: Case["blocks"] = (_, target) => target === 1;

const findingsOf = (states: readonly ReachState[], nowMs = NOW_MS) =>
  workloadPortFindings(clientsOf(states), new Map(), nowMs);

/** Returns texts such as `bad forwarding node-1 used`. */
function summaryOf(states: readonly ReachState[], nowMs = NOW_MS): string[] {
  return findingsOf(states, nowMs).map(({ level, nodes, hint }) =>
    hint?.type === "ports"
      ? `${level} ${hint.cause} ${nodes[0] ?? `${hint.count} clients`}${hint.isUsed ? " used" : ""}`
      : "",
  );
}

/** Returns the states after an update: each client remembers its closed containers, but all failures begin anew. */
function afterUpdate(cluster: CalledCluster): ReachState[] {
  const before = withoutClosedContainers(calledStates(cluster));
  return calledStates({ ...cluster, failedAtMs: NOW_MS - 40_000 }).map((state, i) =>
    state.portOffer ? { ...state, portOffer: { ...before[i]?.portOffer, ...state.portOffer } } : state,
  );
}

function withoutResultsOf(port: number, states: readonly ReachState[]): ReachState[] {
  return states.map((state) => ({ ...state, portTests: (state.portTests ?? []).filter((one) => one.port !== port) }));
}

function accessOf(states: readonly ReachState[], more: Partial<NodeView> = {}) {
  const views = states.map((record) => ({ name: record.node, trust: "pinned", alive: true, state: { record } }));
  return portAccessOf([{ ...views[0], ...more }, ...views.slice(1)] as NodeView[], NOW_MS);
}

describe.each([3, 4, 8])("workloadPortFindings with %i clients", (size) => {
  test.each<[string, Case, string[]]>([
    ["closed ports on an empty client", { blocks: allOf1, offerOf: () => EMPTY }, ["degraded firewall node-1"]],
    [
      "a host port that worked is only degraded, even with a workload",
      { blocks: allOf1, blocked: never, offerOf: () => ({ ...EMPTY, usesHostPorts: true }) },
      ["degraded firewall node-1 used"],
    ],
    ["a wrong address", { blocks: allOf1, failure: "wrong-address" }, ["degraded address node-1 used"]],
    [
      "a wrong address in a class of its own",
      { blocks: allOf1, failure: "wrong-address", groupOf: (node) => (node === 1 ? "gpu" : "") },
      ["degraded address node-1 used"],
    ],
    ["containers that worked", { blocks: containersOf1, blocked: never }, ["bad forwarding node-1 used"]],
    ["containers that never worked", { blocks: containersOf1 }, ["degraded forwarding node-1 used"]],
    [
      "the only containers of the cluster",
      { blocks: containersOf1, offerOf: (node) => (node === 1 ? {} : EMPTY) },
      ["degraded forwarding node-1 used"],
    ],
    [
      "the only container of a client",
      { blocks: containersOf1, blocked: never, offerOf: () => ({ containerPorts: [CONTAINER_PORTS[0]] }) },
      ["bad forwarding node-1 used"],
    ],
    ["a new firewall in front of everything", { blocks: allOf1, blocked: never }, ["bad firewall node-1 used"]],
    [
      "a host firewall that Docker bypasses",
      { blocks: (_, target, kind) => target === 1 && kind === "host" },
      ["degraded firewall node-1"],
    ],
    [
      "containers behind host firewalls that all clients have",
      { blocks: (_, target, kind) => kind === "host" || target === 1, blocked: (_, __, kind) => kind === "host" },
      ["bad forwarding node-1 used"],
    ],
    ["all clients at once", { blocks: always, blocked: never }, [`bad firewall ${size} clients used`]],
    [
      "two clients at once",
      { blocks: (_, target) => target < 3, blocked: never },
      ["bad firewall node-1 used", "bad firewall node-2 used"],
    ],
  ])("finds %s", (_, given, expected) => {
    expect(summaryOf(calledStates({ size, ...given }))).toEqual(expected);
  });

  test.each<[string, (isFirst: boolean) => boolean, string]>([
    ["only it has another address than Consul's", (isFirst) => !isFirst, "address"],
    ["only it has Consul's address", (isFirst) => isFirst, "address"],
    ["all have Consul's address", always, "firewall"],
    ["none has Consul's address", never, "firewall"],
  ])("tells why a client was never reached if %s", (_, usesConsulAddress, cause) => {
    const states = calledStates({ size, blocks: allOf1, offerOf: () => EMPTY }).map((state, i) => ({
      ...state,
      address: (usesConsulAddress(i === 0) && state.portOffer?.address) || `192.0.2.${i + 1}`,
    }));
    expect(summaryOf(states)).toEqual([`degraded ${cause} node-1`]);
  });

  test.each<[string, Case]>([
    ["a healthy cluster", {}],
    ["a firewall that admits only a load balancer", { blocks: always }],
    ["the same if the load balancer is a client", { blocks: (caller) => caller !== 1 }],
    ["the same with two of them", { blocks: (caller) => caller > 2 }],
    ["a closed class of one client", { blocks: allOf1, groupOf: (node) => (node === 1 ? "dmz" : "") }],
    [
      "a pool that is open only within",
      { blocks: (caller, target) => target < 3 && caller >= 3, groupOf: (node) => (node < 3 ? "dmz" : "") },
    ],
    ["a stale rule for one container", { blocks: (_, to, __, port) => to === 1 && port === 21_000, blocked: never }],
    ["a wrong address on every client", { blocks: always, failure: "wrong-address" }],
    ["a restarted sidecar", { blocks: (_, to, kind) => to === 1 && kind === "host", hasRestarted: (n) => n === 1 }],
    ["a caller that reaches nothing", { blocks: (caller) => caller === 2, blocked: never }],
    ["a liar", { lieOf: (node) => (node === 2 ? "blocked" : undefined) }],
    ["a node without an offer", { blocks: allOf1, offerOf: (node) => (node === 1 ? null : {}) }],
  ])("is quiet about %s", (_, given) => {
    const states = calledStates({ size, ...given });
    expect(summaryOf(states)).toEqual([]);
    expect(summaryOf(withoutClosedContainers(states))).toEqual([]);
    expect(summaryOf(afterUpdate({ size, ...given }))).toEqual([]);
  });

  test.each<[string, Case, (states: ReachState[]) => ReachState[]]>([
    ["all results", { blocked: never }, (states) => states],
    ["no result of its like", { offerOf: (node) => (node === 1 ? {} : EMPTY) }, (states) => states],
    ["no result of its second container", { blocked: never }, (states) => withoutResultsOf(CONTAINER_PORTS[1], states)],
  ])("keeps a finding and its start after an update, with %s", (_, given, arrived) => {
    const states = arrived(afterUpdate({ size, blocks: containersOf1, ...given }));
    for (const nowMs of [NOW_MS, NOW_MS + 120_000])
      expect(findingsOf(states, nowMs)).toMatchObject([
        { nodes: ["node-1"], sinceMs: NOW_MS - 240_000, hint: { cause: "forwarding" } },
      ]);
  });

  test("keeps a degraded finding after the client's last container has left", () => {
    const states = withoutClosedContainers(calledStates({ size, blocks: containersOf1, blocked: never }));
    expect(summaryOf(states)).toEqual(["degraded forwarding node-1"]);
    expect(accessOf(states).get("node-1")).toMatchObject({ host: "open", containers: "closed" });
  });

  test.each([
    ["its firewall", allOf1],
    ["every firewall", always],
  ])("does not blame the forwarding of a client without containers once %s has opened", (_, blocks) => {
    const [before] = withoutClosedContainers(calledStates({ size, blocks }));
    const offerOf = (node: number) => (node === 1 ? { ...EMPTY, ...before?.portOffer } : {});
    const states = calledStates({ size, offerOf });
    expect(summaryOf(states)).toEqual([]);
    expect(accessOf(states).get("node-1")).toMatchObject({ host: "open", containers: "closed" });
  });
});

describe("workloadPortFindings while results arrive", () => {
  const recent = { size: 5, blocked: never, failedAtMs: NOW_MS - 40_000 };

  test("waits for the second container, and is only degraded without its result", () => {
    const states = withoutResultsOf(CONTAINER_PORTS[1], calledStates({ ...recent, blocks: containersOf1 }));
    expect(summaryOf(states)).toEqual([]);
    expect(summaryOf(states, NOW_MS + 60_000)).toEqual(["degraded forwarding node-1 used"]);
  });

  test("waits for the like of the first containers that were never reached", () => {
    const offerOf = (node: number) => (node === 1 ? {} : EMPTY);
    const states = calledStates({ ...recent, blocks: containersOf1, blocked: containersOf1, offerOf });
    expect(summaryOf(states)).toEqual([]);
    expect(summaryOf(states, NOW_MS + 60_000)).toEqual(["degraded forwarding node-1 used"]);
  });

  test("blames forwarding if containers fail long after a firewall that they bypass", () => {
    const states = calledStates({ ...recent, blocks: allOf1 });
    for (const { port, failure } of states.flatMap(({ portTests = [] }) => portTests))
      if (failure !== undefined && port === HOST_PORT) Object.assign(failure, { sinceMs: NOW_MS - 600_000 });
    expect(summaryOf(states)).toEqual(["bad forwarding node-1 used"]);
  });

  test("does not wait if only one client fails", () => {
    expect(summaryOf(calledStates({ ...recent, blocks: containersOf1 }))).toEqual(["bad forwarding node-1 used"]);
  });

  test("does not blame the first client while its like begin to fail, and a liar cannot prolong that", () => {
    const states = calledStates({ ...recent, blocks: (caller, target) => target === 1 || caller === 2 });
    expect(summaryOf(states)).toEqual([]);
    expect(summaryOf(states, NOW_MS + 60_000)).toEqual(["bad firewall node-1 used"]);
  });

  test("counts a caller once, however often it repeats a result", () => {
    const states = calledStates({ size: 3, lieOf: (node) => (node === 2 ? "blocked" : undefined) });
    const repeated = states.map(({ portTests = [], ...state }) => ({
      ...state,
      portTests: state.node === "node-2" ? [...portTests, ...portTests, ...portTests] : portTests,
    }));
    expect(summaryOf(repeated, NOW_MS + 600_000)).toEqual([]);
  });
});

describe("portAccessOf", () => {
  test.each<[string, Case, object | undefined]>([
    ["an open client", {}, { host: "open", containers: "open", isAccepted: false }],
    ["a policy", { blocks: always }, { host: "closed", containers: "closed" }],
    ["a cluster of two", { size: 2, blocks: allOf1 }, { host: "closed", containers: "closed" }],
    ["Docker behind a firewall", { blocks: (_, __, kind) => kind === "host" }, { host: "closed", containers: "open" }],
    ["one of two containers", { blocks: (_, __, ___, port) => port === 21_000 }, { containers: "open" }],
    ["a new port", { hasRestarted: (node) => node === 1 }, { host: "awaited", containers: "open" }],
    [
      "an empty client outside Nomad",
      { offerOf: () => ({ ...EMPTY, hostPort: undefined }) },
      { host: "not-offered", containers: "not-offered" },
    ],
    [
      "a remembered failure that has ended",
      { offerOf: () => ({ containersClosedSinceMs: 1 }) },
      { containers: "open" },
    ],
  ])("judges %s", (_, given, expected) => {
    expect(accessOf(calledStates({ size: 4, ...given })).get("node-1")).toMatchObject(expected!);
  });

  test.each([
    ["accepted", "workload-ports", true],
    ["silenced", "workload-ports", false],
    ["accepted", "loss", false],
  ] as const)("a silence that is %s for %s accepts the ports: %s", (mode, kind, isAccepted) => {
    const silences = [{ id: "1", mode, kind, target: { node: "node-1" }, reason: "" }];
    const access = accessOf(calledStates({ size: 4, blocks: always }), { silences });
    expect([access.get("node-1")?.isAccepted, access.get("node-2")?.isAccepted]).toEqual([isAccepted, false]);
  });

  test("has no entry for a node that is down or not trusted", () => {
    for (const more of [{ alive: false }, { trust: "unlisted" }] as const)
      expect(accessOf(calledStates({ size: 4 }), more).has("node-1")).toBe(false);
  });
});

describe.each(sampled([1, 2, 3], 3))("a cluster of 1,000 nodes with seed %i", (seed) => {
  /**
   * Every cluster has 22 liars and 50 sidecars that have just restarted, all beyond the first 500 nodes. Two liars can
   * accuse a client if they are its only callers from its own isolated pool, so these are spread over the pools.
   */
  const statesOf = (given: Case) =>
    calledStates({
      size: 1_000,
      seed,
      hasRestarted: (node) => node > 500 && node % 10 === 3,
      lieOf: (node) => (node <= 500 || node % 23 !== 0 ? undefined : node % 2 === 0 ? "blocked" : "reached"),
      ...given,
    });
  const pools = (poolOf: (node: number) => unknown): Case => ({
    groupOf: (node) => String(poolOf(node)),
    blocks: (caller, target) => poolOf(caller) !== poolOf(target),
  });

  test.each<[string, Case]>([
    ["nothing is closed", {}],
    ["only a load balancer is admitted", { blocks: always }],
    ["a tenth of the clients is open", { blocks: (_, target) => target > 100 }],
    ["a pool of 3 is isolated", pools((node) => node <= 3)],
    ["a pool of 100 is isolated", pools((node) => node <= 100)],
    ["a pool of 300 is isolated", pools((node) => node <= 300)],
    ["a pool of 300 has just been isolated", { ...pools((node) => node <= 300), blocked: never }],
    ["two halves are isolated", pools((node) => node % 2)],
    ["20 pools are isolated", pools((node) => node % 20)],
  ])("has no finding if %s", (_, given) => {
    const states = statesOf(given);
    expect(summaryOf(states)).toEqual([]);
    expect(summaryOf(withoutClosedContainers(states))).toEqual([]);
  });

  test.each<[string, Case, number]>([
    ["one closed client", { blocks: allOf1 }, 1],
    ["300 closed clients", { blocks: (_, target) => target <= 300 }, 300],
    ["one closed client in a pool of 3", { blocks: allOf1, groupOf: (node) => String(node <= 3) }, 1],
    [
      "a closed client beside an isolated pool",
      { groupOf: (node) => String(node > 900), blocks: (from, to) => to === 1 || from > 900 !== to > 900 },
      1,
    ],
  ])("names exactly %s", (_, given, count) => {
    const expected = Array.from({ length: count }, (__, i) => `degraded firewall node-${i + 1} used`);
    expect(summaryOf(statesOf(given))).toEqual(expected);
  });

  test("has one finding if all clients close at once", () => {
    const [finding, ...others] = findingsOf(statesOf({ blocks: always, blocked: never }));
    expect(finding).toMatchObject({ scope: "cluster", level: "bad", nodes: [] });
    expect(finding?.hint?.type === "ports" && finding.hint.count).toBeGreaterThan(990);
    expect(others).toEqual([]);
  });

  test("calls the clients of a large isolated pool alike, whichever peers they have", () => {
    const access = accessOf(calledStates({ size: 1_000, seed, ...pools((node) => node <= 300) }));
    const expected = Array.from({ length: 1_000 }, (_, i) => (i < 300 ? "closed" : "open"));
    expect([...access.values()].map(({ host }) => host)).toEqual(expected);
  });

  test("calls 600 clients that were never open closed, although they have no finding", () => {
    const access = accessOf(calledStates({ size: 1_000, seed, blocks: (_, target) => target <= 600 }));
    const expected = Array.from({ length: 1_000 }, (_, i) => (i < 600 ? "closed" : "open"));
    expect([...access.values()].map(({ host }) => host)).toEqual(expected);
  });
});
