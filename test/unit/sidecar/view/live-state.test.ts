import type { LinkFault } from "../../../../src/beacon/records/record.js";
import { listFaults } from "../../../../src/cli/faults/fault-list.js";
import { statusLineOf } from "../../../../src/cli/faults/status-line.js";
import { LinkHistory } from "../../../../src/sidecar/probe/links/link-history.js";
import { PageStateCache } from "../../../../src/sidecar/view/live-state.js";
import { manualClock } from "../../../harness/manual-clock.js";
import { NOW_MS } from "../../../harness/records.js";
import { viewsOf } from "../../../harness/shown-cluster.js";

const LOSS: LinkFault = { what: "loss", sinceMs: NOW_MS - 280_000, lossRatio: 0.25 };
const OUTAGE = { source: "consul-agent", reason: "no-answer", sinceMs: NOW_MS - 8_000, forMs: 8_000 } as const;

/** By the record of node-1, which serves the page, the loss has ended. By that of node-4, it lasts. */
function stateInOutage(readAgeMs: number) {
  const faultOf = (a: number, b: number) =>
    a * b !== 4 ? undefined : a === 1 ? { ...LOSS, untilMs: NOW_MS - 120_000 } : LOSS;
  return new PageStateCache({
    nodes: async () => viewsOf({ hosts: 4, faultOf }),
    outages: () => [OUTAGE, { ...OUTAGE, source: "consul-servers", reason: "no-writes" }],
    readAgeMs: () => readAgeMs,
    history: new LinkHistory(),
    clock: manualClock(NOW_MS),
    self: () => "node-1",
    evidence: () => [],
  }).state();
}

describe("PageStateCache during an outage of Consul", () => {
  test.each([45_000, 190_000])(
    "takes no fault from records that were read %i ms ago, and gives their age",
    async (ms) => {
      const { verdict, links } = await stateInOutage(ms);
      expect(listFaults(verdict)).toMatchObject([{ kind: "consul-no-answer" }, { untilMs: NOW_MS - 120_000 }]);
      expect(links.map(({ a }) => a)).toEqual([0, 0, 0]);
      expect(statusLineOf(verdict, NOW_MS).proof).toContain(`values are up to ${ms < 60_000 ? "45 s" : "3 min"} old`);
    },
  );

  test("keeps the records that were read until the outage began", async () => {
    const { verdict, links, silent } = await stateInOutage(10_000);
    expect([verdict.bad.length, links.length, silent[0]?.forMs]).toEqual([1, 6, 8_000]);
  });
});
