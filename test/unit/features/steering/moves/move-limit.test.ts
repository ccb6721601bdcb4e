/** Tests in virtual time how many moves for a rank wait for their replacements at once. */
import type { StoredMove } from "../../../../../src/features/steering/ledger.js";
import { MoveLimit } from "../../../../../src/features/steering/moves/move-limit.js";
import { inPhase } from "../../../../../src/features/steering/ledger.js";
import { rankAffinities } from "../../../../../src/features/steering/ranks/blocks.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";

const move = (allocationId: string, more: Partial<StoredMove> = {}) =>
  ({ allocationId, atMs: 0, ...more }) as StoredMove;

function limitAfter(served: number, jobs: number): MoveLimit {
  const limit = new MoveLimit();
  for (let i = 0; i < served; i++) limit.noteServed(move(`${i}`));
  limit.update(jobs, [], 0);
  return limit;
}

describe("MoveLimit", () => {
  test.each([
    { jobs: 1, served: 9, limit: 5 },
    { jobs: 9, served: 9, limit: 5 },
    { jobs: 49, served: 9, limit: 5 },
    { jobs: 100, served: 0, limit: 5 },
    { jobs: 100, served: 2, limit: 7 },
    { jobs: 109, served: 50, limit: 10 },
    { jobs: 1_000, served: 50, limit: 20 },
  ])("is $limit for $jobs jobs after $served replacements have served", ({ jobs, served, limit }) => {
    expect(limitAfter(served, jobs).value).toBe(limit);
  });

  test("counts a replacement once", () => {
    const limit = limitAfter(1, 100);
    limit.noteServed(move("0"));
    expect(limit.value).toBe(6);
  });

  test.each([
    { title: "has failed", open: move("a", { hasFailed: true }), nowMs: 0 },
    { title: "is overdue", open: move("a"), nowMs: 601_000 },
  ])("returns to five if a move $title", ({ open, nowMs }) => {
    const limit = limitAfter(9, 100);
    limit.update(100, [open], nowMs);
    expect(limit.value).toBe(5);
  });
});

describe("MovePlanner with many jobs", () => {
  /** Each job has one allocation to move. No replacement gets healthy until the test says so. */
  async function failedOver(jobs: number) {
    const model = new EligibilityModel(3);
    Object.assign(model, { ranks: [1, 1, 3], target: { id: "second", isFollowedQuickly: true } });
    const group = { Affinities: rankAffinities("near") };
    for (let i = 0; i < jobs; i++)
      model.addJobOnNodes(`job${i}`, [1, 2, 3], { hasMeta: false, followsRanks: true, group });
    model.startFollowingLeader();
    const open = async () => inPhase(await model.ledger(), "replacing");
    /** Ends some of the open moves, and returns how many are open when the leader has filled the free places. */
    const openAfter = async (count: number, end: (jobId: string) => void) => {
      for (const { jobId } of (await open()).slice(0, count)) end(jobId);
      await model.passSeconds(45);
      return (await open()).length;
    };
    const serve = (jobId: string) => void (model.jobs.get(jobId)!.allocations.at(-1)!.isHealthy = true);
    await model.passSeconds(110);
    return { model, open, openAfter, serve };
  }

  test.each([9, 49])("moves five of %i jobs at once, however many replacements serve", async (jobs) => {
    const { open, openAfter, serve } = await failedOver(jobs);
    expect(await open()).toHaveLength(5);
    expect(await openAfter(3, serve)).toBe(5);
  });

  test("moves one more for each replacement that serves, and begins with five under a new leader", async () => {
    const { model, open, openAfter, serve } = await failedOver(80);
    expect(await openAfter(2, serve)).toBe(7);
    expect(await openAfter(4, serve)).toBe(8);
    model.startFollowingLeader();
    await openAfter(2, serve);
    await model.passSeconds(70);
    expect(await open()).toHaveLength(7);
  });

  test("does not grow if a move ends because its job was stopped", async () => {
    const { model, openAfter } = await failedOver(80);
    expect(await openAfter(3, (jobId) => void (model.jobs.get(jobId)!.fields = { Stop: true }))).toBe(5);
  });

  test("begins with five again after a time without moves", async () => {
    const { model, open, openAfter, serve } = await failedOver(80);
    expect(await openAfter(3, serve)).toBe(8);
    model.pause.isPaused = true;
    expect(await openAfter(8, serve)).toBe(0);
    model.pause.isPaused = false;
    await model.passSeconds(70);
    expect(await open()).toHaveLength(5);
  });
});
