import type { Fault } from "../../../../src/beacon/diagnosis/summary/faults.js";
import { adviceText } from "../../../../src/beacon/diagnosis/wording.js";
import type { Incident } from "../../../../src/beacon/incidents/incident.js";
import { withDueMessage, withSentCount } from "../../../../src/beacon/incidents/outbox.js";
import { incidentText } from "../../../../src/beacon/incidents/wording.js";
import { omitUndefined } from "../../../../src/base/omit-undefined.js";
import { measuredLinks } from "../../../../src/beacon/quality/links.js";
import type { NodeView } from "../../../../src/beacon/trust/node-view.js";
import type { Core } from "../../../../src/feature.js";
import { clusterObserver } from "../../../../src/features/incidents/observer.js";
import { asStored } from "./some-faults.js";
import { trackIncidents } from "../../../../src/features/incidents/tracker.js";
import type { Clock } from "../../../../src/runtime/clock.js";
import { linkedView, linkReportAbout } from "../../../harness/links.js";
import { manualClock } from "../../../harness/manual-clock.js";
import { NOW_MS } from "../../../harness/records.js";
import { SimulatedNetwork } from "../../../harness/simulated-network.js";
import { sampled } from "../../../harness/sampling.js";

type Phase = readonly [lossRatio: number, seconds: number, sidecar?: "stop" | "restart" | "revoke"];

function observerOf(views: () => readonly NodeView[], clock: Pick<Clock, "nowMs" | "monoMs">, watch = {}) {
  return clusterObserver({
    view: { peek: async () => views(), cache: { links: measuredLinks }, outages: () => [] },
    watch: { demand: { keepAlive: () => {} }, ...watch },
    runtime: { clock },
    self: {},
    agents: {},
  } as unknown as Core);
}

/**
 * Plays a fault of one node, or of the link between two, among four nodes, and looks at it as the writer does. The
 * `earlier` phases affect only the link between hosts 1 and 3.
 */
async function play(place: readonly number[], phases: readonly Phase[], earlier: readonly Phase[] = []) {
  const network = new SimulatedNetwork(4, 1);
  const { time, random } = network;
  /** What Consul keeps of host 3 while its token is revoked. */
  let lastView: NodeView | undefined;
  const observe = observerOf(
    () => network.views().map((view) => (view.name === lastView?.name ? lastView : view)),
    time,
  );
  let [incidents, previous]: [Incident[], readonly Fault[]] = [[], []];
  const firing: string[] = [];
  const tell = (incident: Incident): Incident => {
    const told = withDueMessage(incident, time.nowMs());
    if (told?.due.includes("firing")) firing.push(incidentText(incident));
    return asStored({ ...incident, ...omitUndefined({ told: told && withSentCount(told, Infinity) }) });
  };
  await time.pass(60_000);
  for (const [index, [lossRatio, seconds, sidecar]] of [...earlier, ...phases].entries()) {
    const ends = index < earlier.length ? [1, 3] : place;
    if (sidecar === "revoke") lastView = network.host(3).view();
    else if (sidecar === "stop" && lastView !== undefined) network.host(3).sidecar = "stopped";
    else if (sidecar !== undefined) network.host(3)[sidecar]();
    if (sidecar === "restart") lastView = undefined;
    network.impairment = ({ from, to }) =>
      ends.every((host) => host === from || host === to) && random() < lossRatio ? undefined : 0;
    for (let atS = 0; atS < seconds; atS += 5) {
      await time.pass(5_000);
      const observation = (await observe(new AbortController().signal))!;
      incidents = trackIncidents(incidents, { ...observation, previous }, time.nowMs()).map(tell);
      previous = observation.present;
    }
  }
  return { incidents, firing };
}

describe("clusterObserver with trackIncidents, on a simulated network", () => {
  const losses: [string, number[], Phase[], number][] = [
    ["a node that loses 12 %", [3], [[0.12, 300]], 0.12],
    ["a node that loses 5 %", [3], [[0.05, 400]], 0.05],
    ["a link that loses 20 %", [1, 3], [[0.2, 300]], 0.2],
    [
      "a node that loses 40 % for two minutes, and then 10 %",
      [3],
      [
        [0.4, 120],
        [0.1, 200],
      ],
      0.4,
    ],
    [
      "a node that loses 30 % for three minutes, and else 6 %",
      [3],
      [
        [0.06, 200],
        [0.3, 180],
        [0.06, 200],
      ],
      0.3,
    ],
  ];
  test.each(sampled(losses, 3))("keeps the real worst loss of %s", async (_, place, phases, lossRatio) => {
    const { incidents } = await play(place, [...phases, [0, 120]]);
    expect(incidents).toMatchObject([{ finding: { worst: { isEarly: false } } }]);
    expect(Math.abs(incidents[0]!.finding.worst!.lossRatio / lossRatio - 1)).toBeLessThan(0.3);
  });

  test("keeps the cause of a fault that ends before it is located, and does not give it to a later one", async () => {
    const network = new SimulatedNetwork(4, 1);
    const { time } = network;
    const observe = observerOf(() => network.views(), time);
    const pass = async (seconds: number) => {
      for (let atS = 5; atS < seconds; atS += 5) {
        await time.pass(5_000);
        await observe(new AbortController().signal);
      }
      return (await observe(new AbortController().signal))!.ended.map(({ finding }) => adviceText(finding));
    };
    const cutLink = async () => {
      network.impairment = ({ from, to }) => (from * to === 8 ? undefined : 0);
      await pass(50);
      network.impairment = () => 0;
      delete network.host(2).stateFields.counters;
      return pass(150);
    };
    await pass(60);
    const cause = { counter: "own-firewall", peer: "host-4", count: 17, sinceMs: time.nowMs(), untilMs: time.nowMs() };
    network.host(2).stateFields.counters = { read: [], causes: [cause] };
    const named = expect.stringMatching(/^The firewall of host-2 has refused to send 17 packets to host-4/);
    expect(await cutLink()).toEqual([named]);
    expect(await cutLink()).toEqual([named, expect.stringMatching(/^Check the path between them/)]);
  });

  test("sends one message for a node whose links confirm a small loss minutes apart", async () => {
    expect((await play([3], [[0.025, 480]])).firing).toEqual(["host-3 loses packets."]);
  });

  test.each([
    [[3], 20],
    [[3], 240],
    [[1, 3], 90],
  ])("tells the fault at %j once, though an update stops a sidecar there for %i s", async (place, seconds) => {
    const { incidents, firing } = await play(place, [
      [0.15, 180],
      [0.15, seconds, "stop"],
      [0.15, 120, "restart"],
      [0, 120],
    ]);
    expect(firing).toHaveLength(1);
    expect(incidents).toMatchObject([{ occurrences: 1, untilMs: expect.any(Number) }]);
  });

  test.each([
    [35, 0],
    [50, 0],
    [100, 1],
  ])("if a sidecar with a revoked token takes %i s to restart, sends %i messages", async (seconds, messages) => {
    const { firing } = await play(
      [3],
      [
        [0, 180, "revoke"],
        [0, seconds, "stop"],
        [0, 120, "restart"],
      ],
    );
    expect(firing).toHaveLength(messages);
  });

  test.each([0.08, 0.2])("names only the node that loses %d, though one of its links was cut before", async (loss) => {
    const cut: Phase[] = [
      [1, 60],
      [0, 180],
    ];
    const { firing } = await play([3], [[loss, 150]], cut);
    expect(firing).toEqual([expect.stringContaining("does not answer"), "host-3 loses packets."]);
  });

  test("ends the fault of a node whose sidecar does not return, and claims no recovery", async () => {
    const { incidents } = await play(
      [3],
      [
        [0.15, 120],
        [0.15, 620, "stop"],
      ],
    );
    expect(incidents).toMatchObject([{ untilMs: expect.any(Number), isCutShort: true }]);
  });

  test("counts each outage of a flapping link, also those that only one look shows", async () => {
    const minute: Phase[] = [
      [1, 15],
      [0, 45],
    ];
    const { incidents } = await play([1, 3], [...Array.from({ length: 5 }, () => minute).flat(), [0, 180]]);
    expect(incidents.map((one) => incidentText(one))).toEqual([expect.stringContaining("did not answer 5 times")]);
  });
});

describe("a writer that takes over as host-3 returns before Consul has missed it", () => {
  /** Returns the places of its incidents. For `lagS`, Consul still has the earlier record of host-1. */
  async function placesOfIncidents(hosts: number, lagS: number, staysCut = false): Promise<string[]> {
    const network = new SimulatedNetwork(hosts, 1);
    const { time } = network;
    await time.pass(60_000);
    network.host(3).sidecar = "stopped";
    await time.pass(20_000);
    const outdated = [network.host(1).view()];
    network.host(3).restart();
    network.impairment = ({ from, to }) => (staysCut && [1, 3].every((n) => n === from || n === to) ? undefined : 0);
    const views = () => network.views().map((view) => outdated.find(({ name }) => name === view.name) ?? view);
    const observe = observerOf(views, time);
    let [incidents, previous]: [Incident[], readonly Fault[]] = [[], []];
    for (let atS = 0; atS < 120; atS += 5) {
      if (atS > lagS) outdated.length = 0;
      const observation = (await observe(new AbortController().signal))!;
      incidents = trackIncidents(incidents, { ...observation, previous }, time.nowMs());
      previous = observation.present;
      await time.pass(5_000);
    }
    return incidents.map(({ finding }) => finding.nodes.toSorted().join(" "));
  }

  test.each([
    [3, 10],
    [4, 10],
    [5, 15],
  ])("among %i nodes, blames the node although one link's recovery shows %i s later", async (hosts, lagS) => {
    expect(await placesOfIncidents(hosts, lagS)).toEqual(["host-3"]);
  });

  test("still reports a link that stays dead", async () => {
    expect(await placesOfIncidents(4, 10, true)).toContain("host-1 host-3");
  });
});

describe("the outage of node-4 among five nodes", () => {
  const SEEDS = [1, 2, 3, 4, 5];
  const allBut = (seed: number) => SEEDS.filter((peer) => peer !== seed);

  /** Returns the seconds until its incident opens. At each time, a node has replies from the peers that `reached` names. */
  async function secondsUntilIncident(reached: (seed: number, atS: number) => number[], isSilent = true) {
    const failed = { alive: false, fault: { what: "node-down", ...(isSilent && { isSilent }) } } as const;
    let [atS, previous]: [number, readonly Fault[]] = [0, []];
    const clock = { nowMs: () => NOW_MS + atS * 1_000, monoMs: () => atS * 1_000 };
    const viewOf = (seed: number) => {
      const links = reached(seed, atS).map((peer) => linkReportAbout(peer));
      return linkedView(seed, links, { issuedAtMs: clock.nowMs() }, seed === 4 ? failed : {});
    };
    const observe = observerOf(() => SEEDS.map(viewOf), clock);
    for (; atS < 300; atS += 5) {
      const observation = (await observe(new AbortController().signal))!;
      const incidents = trackIncidents([], { ...observation, previous }, clock.nowMs());
      if (incidents.some(({ finding }) => finding.nodes.includes("node-4"))) return atS;
      previous = observation.present;
    }
    return undefined;
  }

  test.each<[string, number, (seed: number, atS: number) => number[]]>([
    ["all nodes have reached each other", 5, allBut],
    ["it alone has reached no peer", 5, (seed) => (seed === 4 ? [] : allBut(seed))],
    ["it has reached its peers, and three others have not", 5, (seed) => (seed >= 4 ? allBut(seed) : [])],
    ["the others reach their peers after 20 s", 20, (seed, atS) => (seed === 4 || atS < 20 ? [] : allBut(seed))],
    ["the clients reach only node-1", 150, (seed) => (seed === 1 ? allBut(seed) : [1])],
    ["no node reaches a peer", 150, () => []],
  ])("if %s, is an incident after %i s", async (_, seconds, reached) => {
    expect(await secondsUntilIncident(reached)).toBe(seconds);
  });

  test("is an incident only after a minute while the node still replies to probes", async () => {
    expect(await secondsUntilIncident(allBut, false)).toBe(60);
  });
});

describe("clusterObserver, of a node without a sidecar", () => {
  test.each([
    { status: "alive", signedId: undefined, hasRejoined: true },
    { status: "alive", signedId: "same", hasRejoined: true },
    { status: "alive", signedId: "predecessor", hasRejoined: false },
    { status: "failed", signedId: "same", hasRejoined: false },
    { status: undefined, signedId: "same", hasRejoined: false },
  ])("with the status $status and a state of $signedId, hasRejoined is $hasRejoined", async (given) => {
    const web: NodeView = { name: "web", id: "same", address: "", datacenter: "dc1", trust: "no-sidecar" };
    const state = given.signedId && { ok: true, verified: { record: { nodeId: given.signedId } } };
    const watch = { peerRecords: { statusOf: () => given.status }, states: new Map([["web", state]]) };
    const observe = observerOf(
      () => [1, 2, 3].map((seed) => linkedView(seed, [])).concat(web),
      manualClock(NOW_MS),
      watch,
    );
    expect((await observe(new AbortController().signal))?.hasRejoined?.("web")).toBe(given.hasRejoined);
  });
});
