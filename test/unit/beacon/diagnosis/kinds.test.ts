import { KINDS } from "../../../../src/beacon/diagnosis/kinds.js";

describe("the cure of new-flows", () => {
  const unchanged = [{ read: ["carrier", "conntrack"], causes: [] }];
  const risen = [{ read: ["conntrack"], causes: [{ counter: "conntrack", count: 73, sinceMs: 1, untilMs: 2 }] }];

  test.each([
    ["TCP passes and no counter rose", { newTcpPasses: true }, unchanged, /^New TCP.*probe port/],
    ["TCP passes and the counters are unknown", { newTcpPasses: true }, [], /^New TCP.*probe port/],
    ["TCP passes by luck and the counter rose", { newTcpPasses: true }, risen, /^Look at the connection table of db-7/],
    ["TCP fails and no counter rose", {}, unchanged, /^Look for a rule that drops/],
    ["nothing is known", {}, [], /^Look at the connection table of db-7/],
    ["a firewall rejects TCP", { isRejected: true }, unchanged, /^A firewall rejects/],
  ] as const)("fits the evidence if %s", (_, figures, counters, advice) => {
    const worst = { lossRatio: 0, ...figures };
    expect(KINDS["new-flows"].cure?.({ where: "of db-7", node: "db-7", scope: "host", worst, counters })).toMatch(
      advice,
    );
  });
});
