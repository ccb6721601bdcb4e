/** Lets a real Nomad server judge which jobs are stuck. The long suite `rank-writes` plays more and longer histories. */
import {
  generateHistory,
  HARMFUL_HISTORIES,
  HEALTHY_HISTORIES,
  NEVER_HEALTHY_HISTORIES,
} from "../harness/job-histories/generate.js";
import { playHistories } from "../harness/job-histories/play.js";
import { whyNoNewerNomad } from "../harness/job-lab.js";
import { testUnless } from "../harness/needs.js";

testUnless(whyNoNewerNomad)(
  "stuckJobs: no write to a client that is not held does harm, and a job whose updates succeed holds none",
  async () => {
    const generated = Array.from({ length: 15 }, (_, seed) => generateHistory(seed, 3));
    const { writes, ...faults } = await playHistories([
      ...HARMFUL_HISTORIES,
      ...HEALTHY_HISTORIES,
      ...NEVER_HEALTHY_HISTORIES,
      ...generated,
    ]);
    expect(faults).toEqual({ harms: new Map(), needlessHolds: new Map(), needlessReverts: new Map() });
    expect(writes).toBeGreaterThan(100);
  },
  240_000,
);
