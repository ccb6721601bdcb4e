import { readFileSync } from "node:fs";
import * as fc from "fast-check";
import { DAY_MS } from "../../../src/base/text/time-text.js";
import { shippedPolicies } from "../../../src/features/placement/packaged-files.js";
import { decide, type Decision } from "../../../src/policy/decide.js";
import { DECISION, shortenRecordToFit } from "../../../src/policy/decision/decision-codec.js";
import { buildDecisionRecord } from "../../../src/policy/decision/decision-record.js";
import { replay } from "../../../src/policy/decision/replay.js";
import { reasonsRankedLower } from "../../../src/policy/explain/why.js";
import { whyNot } from "../../../src/policy/explain/why-not.js";
import { candidate, decideOver, evaluator } from "../../harness/candidates.js";
import { fullView } from "../../harness/node-views.js";
import { NOW_MS } from "../../harness/records.js";

const shipped = (name: string) => ({
  spawn: evaluator(JSON.parse(readFileSync(shippedPolicies().get(name) ?? "", "utf8")) as object),
});
const HIGH_TRUST = shipped("high-trust");
const recordOf = (decision: Decision) => buildDecisionRecord(decision, { node: "node-1", datacenter: "dc1" });

/** Ranks a dear and dependable node-1 against a free node-2 with the given history. */
function rank(ratio: number, days: number, policies = HIGH_TRUST, dependableDays = 10): Promise<Decision> {
  const nodes = [
    { priceMicroUsdPerGb: 150_000, uptime: { ratio: 1, observedMs: dependableDays * DAY_MS, observers: 3 } },
    { priceMicroUsdPerGb: 0, uptime: { ratio, observedMs: days * DAY_MS, observers: 3 } },
  ].map(({ uptime, ...beacon }, i) =>
    fullView({ name: `node-${i + 1}`, key: i + 1, beacon, view: { uptime, reputation: { score: 1, observers: 3 } } }),
  );
  return decide({ nodes, policies, nowMs: NOW_MS });
}

describe("the tag ibrl:prefer-uptime", () => {
  test.each([
    ["was dead an hour a day", 23 / 24, 30],
    ["was dead ten minutes a day", 143 / 144, 30],
    ["was in repair for four days", 26 / 30, 30],
    ["is ten minutes old", 1, 1 / 144],
    ["is two days old", 1, 2],
  ])("puts a dependable node before a free one that %s, and bans neither", async (_, ratio, days) => {
    const decision = await rank(ratio, days);
    const [first, second] = decision.all();
    expect([first?.node, second?.status]).toEqual(["node-1", "eligible"]);
    expect((first?.scorePpm ?? 0) - (second?.scorePpm ?? 0)).toBeGreaterThan(100_000);
    expect(reasonsRankedLower(decision, "node-2", "node-1")[0]).toMatch(/^dependability 0\.\d+ instead of 0\.995$/);
    expect((await whyNot(decision, "node-2"))?.changes.map(({ fact }) => fact)).toEqual(["dependability"]);
  });

  test.each([
    [0.6, 10],
    [0.8, 30],
    [0.9, 180],
  ])("puts a free node with an uptime of %d last, in a cluster that is %i minutes old", async (ratio, minutes) => {
    const decision = await rank(ratio, minutes / 1_440, HIGH_TRUST, minutes / 1_440);
    expect(decision.all().map(({ node }) => node)).toEqual(["node-1", "node-2"]);
  });

  test("keeps the order and the ties of nodes with equal histories", () => {
    const offer = fc.record({ priceMicroUsdPerGb: fc.nat(150_000), latencyUs: fc.nat(100_000) });
    return fc.assert(
      fc.property(fc.array(offer, { minLength: 2 }), fc.nat(1_000), async (offers, thousandths) => {
        const placesAt = async (dependabilityPpm: number | undefined) => {
          const candidates = offers.map((one, i) => candidate(i + 1, { dependabilityPpm, ...one }));
          return (await decideOver(candidates, HIGH_TRUST)).all().map(({ node, sharedPlace }) => [node, sharedPlace]);
        };
        expect(await placesAt(1_000 * thousandths)).toEqual(await placesAt(undefined));
      }),
      { seed: 84 },
    );
  });

  test("changes nothing for a policy without it, whose decisions release 0.5 can still replay", async () => {
    const decision = await rank(0.5, 30, shipped("balanced"));
    expect([decision.best(1)[0]?.node, recordOf(decision).rules]).toEqual(["node-2", 3]);
  });

  test("gives decisions that replay, also if they were shortened", async () => {
    const candidates = Array.from({ length: 60 }, (_, i) => candidate(i + 1, { dependabilityPpm: i * 9_000 }));
    const whole = recordOf(await decideOver(candidates, HIGH_TRUST));
    const short = shortenRecordToFit(whole, 9_000);
    expect([whole.rules, short.candidates.length < 60]).toEqual([4, true]);
    for (const record of [whole, short])
      expect(await replay(DECISION.decode(DECISION.encode(record)))).toMatchObject({ ok: true, same: true });
  });
});
