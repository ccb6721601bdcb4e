import { KINDS } from "../../../../src/beacon/diagnosis/kinds.js";
import { adviceText } from "../../../../src/beacon/diagnosis/wording.js";
import { SimulatedNetwork } from "../../../harness/simulated-network.js";

describe("the cure of new-flows", () => {
  const unchanged = [{ read: ["carrier", "conntrack"], causes: [] }];
  const risen = [{ read: ["conntrack"], causes: [{ counter: "conntrack", count: 73, sinceMs: 1, untilMs: 2 }] }];

  test.each([
    ["TCP passes and no counter rose", { newTcpPasses: true }, unchanged, /^New TCP.*probe port/],
    ["TCP passes and the counters are unknown", { newTcpPasses: true }, [], /^New TCP.*probe port/],
    ["TCP passes by luck and the counter rose", { newTcpPasses: true }, risen, /^Check the connection table of db-7/],
    ["TCP fails and no counter rose", {}, unchanged, /^Look for a rule that drops/],
    ["nothing is known", {}, [], /^Check the connection table of db-7/],
    ["a firewall rejects TCP", { isRejected: true }, unchanged, /^A firewall rejects/],
  ] as const)("fits the evidence if %s", (_, figures, counters, advice) => {
    const worst = { lossRatio: 0, ...figures };
    expect(KINDS["new-flows"].cure?.({ where: "of db-7", node: "db-7", scope: "host", worst, counters })).toMatch(
      advice,
    );
  });

  test.each([
    [["probe"], "open the probe port"],
    [["probe", "tcp"], "nf_conntrack_max"],
  ])("follows the scans of a node that drops new flows of %j", async (protocols, advice) => {
    const network = new SimulatedNetwork(4, 5);
    await network.time.pass(60_000);
    network.impairment = ({ to, protocol, isNewFlow }) =>
      to === 2 && isNewFlow && protocols.includes(protocol) ? undefined : 0;
    await network.time.pass(200_000);
    const findings = network.verdict().findings.map((finding) => [finding.kind, adviceText(finding)]);
    expect(findings).toEqual([["new-flows", expect.stringContaining(advice)]]);
  });
});
