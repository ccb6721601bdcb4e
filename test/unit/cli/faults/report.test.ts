import { readFileSync } from "node:fs";
import { join } from "node:path";
import { Ajv2020 } from "ajv/dist/2020.js";
import type { Fault } from "../../../../src/beacon/diagnosis/summary/faults.js";
import { clusterHealthOf } from "../../../../src/beacon/diagnosis/verdict.js";
import type { Incident } from "../../../../src/beacon/incidents/incident.js";
import type { NodeState } from "../../../../src/beacon/records/record.js";
import type { NodeView } from "../../../../src/beacon/trust/node-view.js";
import { reportDocument } from "../../../../src/cli/faults/report-document.js";
import { asStored } from "../../features/incidents/some-faults.js";
import { linkedView, linkReportAbout } from "../../../harness/links.js";
import { projectRoot } from "../../../../src/runtime/project-root.js";
import { NOW_MS } from "../../../harness/records.js";
import { type PlacedFault, silencedCluster } from "../../../harness/silenced-cluster.js";
import { reportText } from "../../../../src/cli/faults/report.js";

function cluster(faults: readonly PlacedFault[], states: Record<number, Partial<NodeState>> = {}): NodeView[] {
  return silencedCluster(faults).map(({ state }, i) =>
    linkedView(i + 1, state?.record.links ?? [], states[i + 1], { address: `192.0.2.${i + 1}` }),
  );
}

const validate = new Ajv2020({ strict: true, allowUnionTypes: true }).compile(
  JSON.parse(readFileSync(join(projectRoot(), "schemas/cluster-report.schema.json"), "utf8")) as object,
);

function stored(fault: Fault): Incident {
  const times = { sinceMs: NOW_MS - 600_000, lastSinceMs: NOW_MS - 600_000, untilMs: NOW_MS - 60_000 };
  return asStored({ id: "3f9a1c07", level: "bad", occurrences: 1, actions: [], ...times, ...fault });
}

function reportOn(nodes: NodeView[], incident?: Incident) {
  const verdict = clusterHealthOf({ nodes, silent: [], nowMs: NOW_MS });
  const faults = verdict.faults;
  const document = reportDocument({ nodes, verdict, faults: incident ? [incident] : faults, nowMs: NOW_MS });
  expect(validate(JSON.parse(JSON.stringify(document))) || validate.errors).toBe(true);
  return { present: faults, ...document, words: document.text.replace(/\s+/g, " ") };
}

const traceTo = (peer: string, ...hops: string[]): Partial<NodeState> => {
  const passing = { sourcePort: 40_000, hops: ["10.0.0.1", "10.0.1.1", "10.0.9.1"] };
  const failing = { sourcePort: 40_001, hops };
  return { traces: [{ peer, atMs: NOW_MS, port: 8862, failingPorts: [40_001, 40_007], failing, passing }] };
};

describe("reportDocument", () => {
  const deadPaths = cluster([["2-4", { what: "dead-paths", shareRatio: 0.25, lossRatio: 1 }]], {
    2: traceTo("node-4", "10.0.0.1", "10.0.2.1"),
    4: traceTo("node-2", "10.0.9.1", "*", "10.0.0.1"),
    5: traceTo("node-1", "10.9.9.9"),
  });

  test("gives the addresses, ports and hops of both sides, for the present and from the stored incident", () => {
    const now = reportOn(deadPaths);
    const later = reportOn(cluster([]), stored(now.present[0]!));
    for (const { words, faults } of [now, later]) {
      expect(words).toContain("between node-2 (192.0.2.2) and node-4 (192.0.2.4)");
      expect(words).toContain("25 % of the flows fail");
      expect(words).toContain("to port 8862: 40001, 40007");
      expect(words).toContain(
        "From node-2 (192.0.2.2), the last hop that answers on a failing flow is 10.0.2.1 (hop 2).",
      );
      expect(words).toContain("Failing flow from port 40001: 10.0.9.1 > * > 10.0.0.1");
      expect(words).toContain("Failing flows get as far as router 10.0.2.1 from node-2.");
      expect(words).toContain("From node-4 (192.0.2.4), failing and working flows both reach");
      expect(faults[0]?.traces.map(({ lastHop }) => lastHop)).toEqual(["10.0.2.1", "10.0.0.1"]);
    }
    expect(now.words).toMatch(/Since \d{4}-\d\d-\d\d \d\d:\d\d:\d\d UTC \(2 min\)\. The fault is ongoing\./);
    expect(later.words).toContain("UTC (9 min). The fault has ended.");
    expect(now.nodes[0]?.record).toBe(Buffer.from(deadPaths[0]!.state!.sealed).toString("base64"));
    expect(later.nodes[0]?.record).toBeNull();
    expect(now.text.split("\n").length).toBeLessThanOrEqual(60);
  });

  test.each<[string, PlacedFault[], Partial<NodeState>]>([
    [
      "node-4 routes traffic for node-2 to its local bridge br-7. If that address is on another host, move br-7 to a different subnet.",
      [["2-4", { what: "no-answer" }]],
      { traces: [{ peer: "node-2", atMs: NOW_MS, port: 8862, failingPorts: [40_001], bridge: "br-7" }] },
    ],
    [
      "Nomad's server on node-1 answers at its node's address, but advertises a different one",
      [],
      {
        unreachedNomadServer: {
          address: "172.20.0.1",
          port: 4647,
          failure: "blocked",
          sinceMs: NOW_MS,
          advertiser: "node-1",
        },
      },
    ],
  ])("names a setting in place of the network, also from the stored incident: %s", (text, faults, state) => {
    const now = reportOn(cluster(faults, { 4: state }));
    for (const { words } of [now, reportOn(cluster([]), stored(now.present[0]!))]) {
      expect(words).toContain(text);
      expect(words).not.toMatch(/cables|firewall/);
    }
  });

  /** In each direction, the link between node-1 and node-2 loses so many of 1,000 packets. */
  function lossyLink(toTwo: number, toOne: number, ofTwo: Partial<NodeState> = {}): NodeView[] {
    const end = (own: number, forwardLost: number, backwardLost: number, state = {}) => {
      const report = linkReportAbout(3 - own, {
        sent: 1_000,
        received: 1_000 - forwardLost - backwardLost,
        direction: { forwardLost, backwardLost },
        faults: [{ what: "loss", sinceMs: NOW_MS - 120_000, lossRatio: (toTwo + toOne) / 1_000 }],
        present: { lossRatio: (toTwo + toOne) / 1_000 },
      });
      return linkedView(own, [report], state, { address: `192.0.2.${own}` });
    };
    return [end(1, toTwo, toOne), end(2, toOne, toTwo, ofTwo)];
  }

  test.each([
    [100, 0, "10 %", "0 %"],
    [0, 40, "0 %", "4 %"],
    [10, 50, "1.1 %", "5 %"],
  ])("gives the loss in each direction, if %d and %d of 1,000 packets are lost", (toTwo, toOne, there, back) => {
    const now = reportOn(lossyLink(toTwo, toOne));
    for (const { words } of [now, reportOn(cluster([]), stored(now.present[0]!))]) {
      expect(words).toContain(`Loss from node-1 (192.0.2.1) to node-2 (192.0.2.2): ${there}`);
      expect(words).toContain(`Loss from node-2 (192.0.2.2) to node-1 (192.0.2.1): ${back}`);
    }
  });

  test.each([
    [{ isEarly: false }, "The loss was this high for a minute or more."],
    [{ isEarly: true }, "may be based on only a few packets"],
    [{}, "may be based on only a few packets"],
  ])("says what an incident's loss rests on, if it is stored with %j", (flag, text) => {
    const { finding } = reportOn(lossyLink(100, 0)).present[0]!;
    const { words } = reportOn(cluster([]), stored({ finding: { ...finding, worst: { ...finding.worst!, ...flag } } }));
    expect(words).toContain(text);
  });

  test("gives a counter that rose with its times and its cure, or those that were read, or says that they are unknown", () => {
    const crc = { counter: "crc", device: "eth1", count: 4_100, sinceMs: NOW_MS - 120_000, untilMs: NOW_MS };
    const withCauses = (...causes: (typeof crc)[]) =>
      reportOn(lossyLink(100, 0, { counters: { read: ["carrier", "crc"], causes } }));
    const now = withCauses(crc);
    for (const { words, faults } of [now, reportOn(cluster([]), stored(now.present[0]!))]) {
      expect(words).toContain(
        "eth1 of node-2 (192.0.2.2) has counted 4,100 CRC errors from 2026-11-18 11:04:40 UTC to 2026-11-18 11:06:40 UTC.",
      );
      expect(words).toContain("Next step eth1 of node-2: Replace its cable or transceiver.");
      expect(faults[0]?.counters).toMatchObject([{ node: "node-2", causes: [crc] }]);
    }
    expect(withCauses().words).toContain(
      "Counters No error counter on node-2 rose during the fault (checked: carrier, CRC).",
    );
    expect(reportOn(lossyLink(100, 0)).words).toContain("Counters The kernel's error counters are not available.");
  });

  test("names the node that has lost Consul, if only its record is newer than the outage", () => {
    const sinceMs = NOW_MS - 60_000;
    const silent = [{ source: "consul-servers" as const, reason: "no-leader" as const, sinceMs, forMs: 60_000 }];
    const textOn = (nodes: NodeView[]): string => {
      const verdict = clusterHealthOf({ nodes, silent, nowMs: NOW_MS });
      return reportDocument({ nodes, verdict, faults: [], nowMs: NOW_MS }).text;
    };
    const old = { issuedAtMs: sinceMs };
    expect(textOn(cluster([], { 1: old, 2: old, 4: old, 5: old }))).toContain("Observed from node-3 (192.0.2.3).");
    expect(textOn(cluster([]))).toContain("Observed from the node on which the report was written.");
  });

  test("says what was tested if nothing is wrong", () => {
    expect(reportOn(cluster([])).words).toMatch(/NO FAULT IS KNOWN State All 10 links are good\..* Checks passed: /);
  });

  test.each([
    [[2], "node-2 is up, but cut off from Nomad's servers."],
    [[2, 3, 4], "Several nodes are up, but cut off from Nomad's servers."],
  ])("names Nomad's server and port in one fault, if the nodes %j sign it", (numbers, text) => {
    const unreachedNomadServer = { address: "192.0.2.1", port: 5647, failure: "blocked" as const, sinceMs: NOW_MS };
    const { faults, words } = reportOn(
      cluster([], Object.fromEntries(numbers.map((n) => [n, { unreachedNomadServer }]))),
    );
    expect(faults).toMatchObject([{ kind: "nomad-servers", level: "degraded", text }]);
    expect(words).toContain("to the server 192.0.2.1:5647, or at that server.");
    expect(words).toContain("A connection to Nomad's server node-1 at 192.0.2.1:5647 gets no reply. Open TCP 5647");
  });
});

describe("reportText", () => {
  test("fits into a narrow terminal, and keeps its width in a wide one", () => {
    const cluster = { nodes: [], silent: [], nowMs: NOW_MS };
    const inputs = { ...cluster, verdict: clusterHealthOf(cluster), faults: [] };
    expect(reportText(inputs, 72)).not.toMatch(/.{73}/);
    expect(reportText(inputs, 200)).toBe(reportDocument(inputs).text);
  });
});
