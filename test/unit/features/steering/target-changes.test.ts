import { generateTargetChange, playTargetChange } from "../../../harness/controller-runs/target-changes.js";

/** Each run fails without the safeguard for its case. After a change of the generator, choose such seeds again. */
describe("generated runs in which the database changes its zone", () => {
  test.each([
    { seed: 5, what: "the leader dies with the primary" },
    { seed: 6, what: "the leader dies after it has written the new ranks" },
    { seed: 9, what: "the leader dies while a DNS name settles" },
  ])("jobs follow in time in run $seed, in which $what", async ({ seed }) => {
    const { violations, firstStopAfterMs } = await playTargetChange(generateTargetChange(seed));
    expect(violations).toEqual([]);
    expect(firstStopAfterMs).toBeGreaterThan(60_000);
  });

  test("nothing stops in run 4, although the ranks follow a DNS name that then returns", async () => {
    const run = await playTargetChange(generateTargetChange(4));
    expect(run).toMatchObject({ violations: [], ranksAfterMs: expect.any(Number), firstStopAfterMs: undefined });
  });
});
