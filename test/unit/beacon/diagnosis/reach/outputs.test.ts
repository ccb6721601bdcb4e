/** Follows a finding of the kind `workload-ports` from signed records into each output. */
import { diagnoseHost } from "../../../../../src/beacon/diagnosis/own-host.js";
import { clusterHealthOf, healthForWorkOf } from "../../../../../src/beacon/diagnosis/verdict.js";
import type { Fault } from "../../../../../src/beacon/diagnosis/summary/faults.js";
import type { Incident } from "../../../../../src/beacon/incidents/incident.js";
import { withDueMessage, withSentCount } from "../../../../../src/beacon/incidents/outbox.js";
import { omitUndefined } from "../../../../../src/base/omit-undefined.js";
import { measuredLinks } from "../../../../../src/beacon/quality/links.js";
import type { Beacon } from "../../../../../src/beacon/records/record.js";
import type { Silence } from "../../../../../src/beacon/silence.js";
import type { NodeView } from "../../../../../src/beacon/trust/node-view.js";
import { reportText } from "../../../../../src/cli/faults/report.js";
import { statusLineOf } from "../../../../../src/cli/faults/status-line.js";
import { verdictJson } from "../../../../../src/cli/faults/verdict-json.js";
import { nodeStates } from "../../../../../src/cli/listings/node-state.js";
import type { Core } from "../../../../../src/feature.js";
import { hasRoomFor } from "../../../../../src/features/incidents/limits.js";
import { incidentMessage } from "../../../../../src/features/incidents/notify/messages.js";
import { clusterObserver } from "../../../../../src/features/incidents/observer.js";
import { trackIncidents } from "../../../../../src/features/incidents/tracker.js";
import { classifyNodes } from "../../../../../src/features/steering/round/node-conditions.js";
import { nodesWithWarnings } from "../../../../../src/policy/node-warnings.js";
import { networkCheck } from "../../../../../src/sidecar/publish/network-check.js";
import { OwnDiagnosis, type OwnDiagnosisDeps } from "../../../../../src/sidecar/view/own-diagnosis.js";
import { type CalledCluster, calledStates } from "../../../../harness/called-clients.js";
import { NOW_MS } from "../../../../harness/records.js";
import { type ShownCluster, viewsOf } from "../../../../harness/shown-cluster.js";
import { asStored } from "../../../features/incidents/some-faults.js";

type Case = Omit<CalledCluster, "size">;

const EMPTY = { containerPorts: undefined, usesContainerPorts: undefined };
const NO_FORWARDING: Case = { blocks: (_, to, kind) => to === 4 && kind === "container", blocked: () => false };
const CLOSED_AND_EMPTY: Case = { blocks: (_, to) => to === 4, offerOf: () => EMPTY };
const CLOSED_AND_USED: Case = { ...CLOSED_AND_EMPTY, offerOf: () => ({ ...EMPTY, usesHostPorts: true }) };
const ALL_CLOSED: Case = { blocks: () => true, blocked: () => false };
const silence = (mode: Silence["mode"]): Silence[] => [
  { id: "1", mode, kind: "workload-ports", target: { node: "node-4" }, reason: "" },
];

function nodesOf(given: Case, more: Partial<ShownCluster> = {}): NodeView[] {
  const states = calledStates({ size: more.hosts ?? 5, ...given });
  const views = viewsOf({ hosts: states.length, stateOf: (host) => states[host - 1]!, ...more });
  return views.map(({ silences, ...view }) => (silences && view.name === "node-4" ? { ...view, silences } : view));
}
const inputsOf = (nodes: NodeView[]) => ({ nodes, silent: [], nowMs: NOW_MS });
const healthOf = (given: Case, more?: Partial<ShownCluster>) => clusterHealthOf(inputsOf(nodesOf(given, more)));

describe("the verdict", () => {
  test.each<[Case, string, string, string, string]>([
    [NO_FORWARDING, "bad", "Other nodes cannot reach the containers of node-4.", "ip_forward", "no forwarding"],
    [CLOSED_AND_EMPTY, "degraded", "Other nodes cannot reach the dynamic ports of node-4.", "20000", "ports closed"],
    [
      { ...CLOSED_AND_EMPTY, failure: "wrong-address" },
      "degraded",
      "Nomad gives the workloads of node-4 a wrong address.",
      "replace the allocations",
      "wrong address",
    ],
  ])("names cause %# with its fix", (given, level, suspect, fix, label) => {
    const nodes = nodesOf(given);
    const verdict = clusterHealthOf(inputsOf(nodes));
    expect(verdictJson(verdict, NOW_MS)).toMatchObject({
      level,
      suspect,
      advice: expect.stringContaining(fix),
      findings: [{ kind: "workload-ports", nodes: ["node-4"], ports: { address: "10.0.0.4" } }],
    });
    expect(nodeStates(nodes, NOW_MS, verdict)[3]).toEqual({ text: `${label} 5 min`, tone: level });
    const report = reportText({ nodes, verdict, faults: verdict.faults, nowMs: NOW_MS }).replaceAll(/\s+/g, " ");
    for (const part of [suspect, fix, "10.0.0.4"]) expect(report).toContain(part);
  });

  test("names clients with the same cause together", () => {
    const verdict = healthOf({ ...CLOSED_AND_EMPTY, blocks: (_, to) => to <= 3 }, { hosts: 9 });
    expect(statusLineOf(verdict, NOW_MS).suspect).toBe("Other nodes cannot reach the dynamic ports of 3 nodes.");
    expect(verdict.findings).toHaveLength(3);
  });

  test("leaves the calls on a bad link to that link's finding", () => {
    const fault = { what: "tcp", sinceMs: NOW_MS - 300_000 } as const;
    const verdict = healthOf(CLOSED_AND_EMPTY, { faultOf: (a, b) => (a === 4 || b === 4 ? fault : undefined) });
    expect(verdict.findings.map(({ kind }) => kind)).toEqual(["tcp"]);
  });

  test("is good with an accepted silence", () => {
    expect(healthOf(NO_FORWARDING, { silences: silence("accepted") })).toMatchObject({ level: "good", findings: [] });
  });

  test("lists the ports as tested only on the clients where they were reached", () => {
    const basisOf = (given: Case) => statusLineOf(healthOf(given), NOW_MS).basis;
    const basis = basisOf({ offerOf: (node) => (node === 1 ? {} : node === 2 ? null : EMPTY) });
    expect(basis).toContain("dynamic ports (4 nodes), containers (1 node). Not tested:");
    expect(basis).not.toContain("bridges");
    expect(basisOf({ blocks: () => true })).toMatch(/^[^(]*(\(\d+ flows\))?[^(]*containers' bridges, overlays, DNS/);
  });
});

describe("placement and routes", () => {
  test.each([NO_FORWARDING, CLOSED_AND_USED, ALL_CLOSED])("ignore finding %#", (given) => {
    const conditionsOf = (nodes: NodeView[]) =>
      [...classifyNodes(nodes, healthForWorkOf(inputsOf(nodes)))!.values()].map((one) => [
        one.condition,
        one.sharesFault,
      ]);
    expect(healthOf(given).findings).toHaveLength(1);
    expect(conditionsOf(nodesOf(given))).toEqual(Array.from({ length: 5 }, () => ["good", false]));
    expect(nodesWithWarnings(nodesOf(given), NOW_MS).size).toBe(0);
  });
});

describe("the node's own check", () => {
  function checkOf(node: string, given: Case, silences: Silence[] = []) {
    const nodes = nodesOf(given, { silences });
    const [own, peers] = [nodes.find(({ name }) => name === node)!, nodes.filter(({ name }) => name !== node)];
    const input = { own, peers, silences: nodes, isMember: () => true, labelsOf: () => ({}), hasJustResumed: false };
    const diagnosis = diagnoseHost({ ...input, nowMs: NOW_MS });
    // Nomad's metadata has this state, and jobs can have a constraint on it.
    expect(diagnosis.state).toBe("good");
    return networkCheck({ node, atMs: NOW_MS, ...diagnosis }, {} as Beacon);
  }

  test("passes with the tag network-degraded, so that routes keep the node", () => {
    expect(checkOf("node-4", NO_FORWARDING)).toMatchObject({
      status: "passing",
      state: "degraded",
      output: expect.stringMatching(/^Other nodes cannot reach the containers of node-4\. On node-4, check/),
    });
  });

  test.each([
    ["a finding", NO_FORWARDING],
    ["a policy", { blocks: () => true }],
  ])("does not reread its peers at every tick because of %s", async (_, given) => {
    const [a, b, c, own, d] = nodesOf(given).map(({ state }) => state!);
    const records = [a!, b!, c!, d!];
    let [monoMs, reads] = [0, 0];
    const diagnosis = new OwnDiagnosis({
      clock: { nowMs: () => NOW_MS, monoMs: () => monoMs },
      self: { records: { state: own! }, cadence: { publishIntervalMs: 60_000 } },
      peerRecords: {
        nodes: new Map(),
        records: () => records,
        isAlive: () => true,
        faultReporters: () => records.map(({ record }) => record.node),
        reread: async () => ((reads += 1), { records }),
      },
    } as unknown as OwnDiagnosisDeps);
    for (; monoMs < 60_000; monoMs += 5_000) await diagnosis.update(new AbortController().signal);
    expect(reads).toBe(6);
  });

  test("is good on a peer, and after an operator has accepted the finding", () => {
    expect(checkOf("node-1", NO_FORWARDING).state).toBe("good");
    expect(checkOf("node-4", NO_FORWARDING, silence("accepted")).state).toBe("good");
  });
});

describe("the webhook", () => {
  /** Plays each phase for a minute, and returns the texts of all messages. */
  async function messagesOf(...phases: (Case | NodeView[])[]): Promise<string[]> {
    let [nodes, monoMs]: [NodeView[], number] = [[], 0];
    let [incidents, previous]: [Incident[], readonly Fault[]] = [[], []];
    const observe = clusterObserver({
      view: { peek: async () => nodes, cache: { links: measuredLinks }, outages: () => [] },
      watch: { demand: { keepAlive: () => {} } },
      runtime: { clock: { nowMs: () => NOW_MS, monoMs: () => monoMs } },
      self: {},
      agents: {},
    } as unknown as Core);
    const texts: string[] = [];
    for (const phase of [{}, {}, ...phases]) {
      nodes = Array.isArray(phase) ? phase : nodesOf(phase);
      for (let round = 0; round < 4; round++, monoMs += 15_000) {
        const observation = (await observe(new AbortController().signal))!;
        incidents = trackIncidents(incidents, { ...observation, previous }, NOW_MS).map((incident) => {
          const told = withDueMessage(incident, NOW_MS + monoMs * 60);
          for (const status of told?.due ?? [])
            texts.push(incidentMessage({ incident, status }, { node: "node-1" }, NOW_MS).text);
          return asStored({ ...incident, ...omitUndefined({ told: told && withSentCount(told, Infinity) }) });
        });
        previous = observation.present;
      }
    }
    return texts;
  }
  const starting = (...starts: string[]) => starts.map((start) => expect.stringMatching(new RegExp(`^${start}`)));

  test("tells of a bad finding with its fix, and of its repair", async () => {
    const texts = await messagesOf(NO_FORWARDING, {});
    expect(texts).toEqual(
      starting("FIRING: Other nodes cannot reach the containers of node-4", "RESOLVED: The containers of node-4 were"),
    );
    expect(texts[0]).toContain("ip_forward");
    expect(texts[1]).not.toContain("No recovery");
  });

  test("tells of a degraded one only when a workload runs there, and only once", async () => {
    expect(await messagesOf(CLOSED_AND_EMPTY, {})).toEqual([]);
    const comingAndGoing = [CLOSED_AND_EMPTY, CLOSED_AND_USED, CLOSED_AND_EMPTY, CLOSED_AND_USED];
    expect(await messagesOf(...comingAndGoing)).toEqual(starting("FIRING"));
    expect(await messagesOf(...comingAndGoing, {})).toEqual(starting("FIRING", "RESOLVED"));
  });

  test("tells again if it turns bad, but not if a restart makes it degraded", async () => {
    const [bad, degraded] = [NO_FORWARDING, { blocks: NO_FORWARDING.blocks! }];
    expect(await messagesOf(degraded, bad, degraded, bad)).toEqual(starting("FIRING", "FIRING"));
  });

  test("reports no recovery while a new port awaits its results", async () => {
    const restarted = { ...CLOSED_AND_USED, hasRestarted: (node: number) => node === 4 };
    expect(await messagesOf(CLOSED_AND_USED, restarted, CLOSED_AND_USED)).toEqual(starting("FIRING"));
  });

  test("says so if the ports are still closed when the finding ends", async () => {
    const texts = await messagesOf(ALL_CLOSED, { blocks: () => true });
    expect(texts).toEqual(starting("FIRING: Other nodes cannot reach the dynamic ports of 5 nodes", "RESOLVED"));
    expect(texts[1]).toContain("No recovery was seen");
  });

  test("has room for a client with workloads, even if a hundred empty ones are closed", () => {
    const [empty, used] = [CLOSED_AND_EMPTY, CLOSED_AND_USED].map((given) => healthOf(given).faults[0]!);
    const open = Array.from({ length: 100 }, () => empty as Incident);
    expect([hasRoomFor(empty!, open), hasRoomFor(used!, open)]).toEqual([false, true]);
  });

  test("is quiet under a silence", async () => {
    expect(await messagesOf(nodesOf(CLOSED_AND_USED, { silences: silence("silenced") }))).toEqual([]);
  });
});
