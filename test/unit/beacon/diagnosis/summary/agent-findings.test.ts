import { AGENT_CAUSE_NAMES } from "../../../../../src/beacon/diagnosis/causes/agent-causes.js";
import { clusterHealthOf, healthForWorkOf } from "../../../../../src/beacon/diagnosis/verdict.js";
import type { NodeView } from "../../../../../src/beacon/trust/node-view.js";
import { statusLineOf } from "../../../../../src/cli/faults/status-line.js";
import { linkedView } from "../../../../harness/links.js";
import { NOW_MS } from "../../../../harness/records.js";
import { DOWN, type PlacedFault, silencedCluster } from "../../../../harness/silenced-cluster.js";
import { FOREIGN_TEXT, hearsayAbout } from "../../../../harness/stories/hearsay.js";

type Signed = Record<number, [cause: string, about: number]>;

function inputsOf(signed: Signed, third: Partial<NodeView> = {}, faults: PlacedFault[] = []) {
  const nodes = silencedCluster(faults).map(({ state }, i) => {
    const [cause, about] = signed[i + 1] ?? [];
    const own =
      cause === undefined
        ? {}
        : { agentFaults: [{ cause, node: `node-${about}`, address: "192.0.2.99", sinceMs: NOW_MS }] };
    return linkedView(i + 1, state?.record.links ?? [], own, { address: `192.0.2.${i + 1}`, ...(i === 2 && third) });
  });
  return { nodes, silent: [], nowMs: NOW_MS };
}

describe("the findings on Consul's agents", () => {
  const udp: Signed = { 3: ["udp-gossip", 3] };
  test.each<[string, Parameters<typeof inputsOf>]>([
    ["Consul's gossip over UDP fails at node-3.", [udp]],
    ["Consul's gossip over UDP fails at several nodes.", [{ ...udp, 1: ["udp-gossip", 1], 2: ["udp-gossip", 2] }]],
    ["node-3 loses packets.", [udp, {}, [["3", { what: "loss", lossRatio: 0.6 }]]]],
    ["node-3 advertises 192.0.2.99, but receives no gossip at that address.", [{ 3: ["address", 3] }, DOWN]],
    [
      "The Consul agent on node-3 has a different gossip key.",
      [{ 1: ["gossip-key", 3] }, { fault: { what: "agent-down" } }],
    ],
    ["node-3 is down.", [{ 1: ["gossip-key", 3] }, DOWN]],
    ["node-3 is down, and node-5 now uses the same address.", [{}, { ...DOWN, address: "192.0.2.5" }]],
    ["All 10 links are good.", [{ 1: ["of-a-later-release", 3] }]],
  ])("give the status line: %s", (text, given) => {
    expect(statusLineOf(clusterHealthOf(inputsOf(...given)), NOW_MS).suspect).toBe(text);
  });

  test("take the place of the dead links to a wrong address", () => {
    const { findings } = clusterHealthOf(inputsOf({ 3: ["address", 3] }, {}, [["1-3", { what: "no-answer" }]]));
    expect(findings).toMatchObject([{ nodes: ["node-3"], level: "bad", hint: { cause: "address" } }]);
  });

  test("advise a restart, and not a firewall rule, for an agent that has closed its gossip port", () => {
    const refused = [1, 2, 4, 5].map((peer): PlacedFault => [`${peer}-3`, { what: "tcp", isRejected: true }]);
    const inputs = inputsOf({ 3: ["gossip-stopped", 3] }, { fault: { what: "agent-down" } }, refused);
    expect(statusLineOf(clusterHealthOf(inputs), NOW_MS)).toMatchObject({
      suspect: "The Consul agent on node-3 has stopped its gossip.",
      advice: expect.stringMatching(/^Restart Consul on node-3, whose address has probably changed\./),
    });
  });

  test.each(AGENT_CAUSE_NAMES)("make no node bad because one peer signs a dead link and the cause %s", (cause) => {
    const { findings } = clusterHealthOf(inputsOf({ 1: [cause, 3] }, {}, [["1-3", { what: "no-answer" }]]));
    expect(findings.filter(({ level }) => level === "bad")).toMatchObject([{ scope: "link" }]);
  });

  test.each([
    ["192.0.2.77", true],
    ["2001:db8::77", true],
    [`192.0.2.3; ${FOREIGN_TEXT}`, false],
    [`$(${FOREIGN_TEXT})`, false],
    ["--any-flag", false],
    ["some-other-host.example", false],
  ])("quote the signed text %j only if it is an address, and blame no other node", (text, isQuoted) => {
    for (const number of [1, 3]) {
      const { nodes, ...inputs } = inputsOf({}, {}, [["1-3", { what: "no-answer", tcpPasses: true }]]);
      const hearsay = hearsayAbout({ name: `node-${number}`, number }, text, NOW_MS);
      const liar = linkedView(1, nodes[0]?.state?.record.links ?? [], hearsay);
      const { findings } = clusterHealthOf({ nodes: [liar, ...nodes.slice(1)], ...inputs });
      expect(JSON.stringify(findings).includes(text)).toBe(isQuoted);
      expect(findings.filter((one) => one.level === "bad" && !one.nodes.includes("node-1"))).toEqual([]);
    }
  });

  test("do not affect where work runs", () => {
    expect(healthForWorkOf(inputsOf({ ...udp, 1: ["raft", 2] })).findings).toEqual([]);
  });
});
