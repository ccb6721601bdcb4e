/** Plays 600 generated histories of jobs on Nomad 1.11.3. The same test must find the known faults of releases 0.14 and 0.16. */
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { testRunFolder } from "../harness/cluster.js";
import {
  generateHistory,
  HARMFUL_HISTORIES,
  HEALTHY_HISTORIES,
  HISTORIES_PER_SERVER,
  type JobHistory,
  NEVER_HEALTHY_HISTORIES,
  ROUNDS,
} from "../harness/job-histories/generate.js";
import { playHistories } from "../harness/job-histories/play.js";
import { whyNoNewerNomad } from "../harness/job-lab.js";
import { testUnless } from "../harness/needs.js";
import { builtRelease, whyNoRelease } from "../harness/released.js";

const RELEASE_0_14 = "f9f139e3";
const RELEASE_0_16 = "83cc2c0ad";
const TIMEOUT_MS = 900_000;

async function playWithRelease(commit: string, histories: readonly JobHistory[]) {
  const folder = testRunFolder();
  try {
    const module = join(await builtRelease(folder, commit), "dist/agents/nomad/connect.js");
    const { connectNomad } = await import(pathToFileURL(module).href);
    return await playHistories(histories, connectNomad);
  } finally {
    await folder.remove();
  }
}

testUnless(whyNoNewerNomad).each([0, 150, 300, 450])(
  "stuckJobs: no write does harm, and no job whose updates succeed is held, from seed %d on",
  async (first) => {
    const histories = Array.from({ length: HISTORIES_PER_SERVER }, (_, i) => generateHistory(first + i, ROUNDS));
    const { writes, ...faults } = await playHistories(histories);
    expect(faults).toEqual({ harms: new Map(), needlessHolds: new Map(), needlessReverts: new Map() });
    // Each job has four clients, and most jobs hold none of them in most rounds.
    expect(writes).toBeGreaterThan(2 * ROUNDS * histories.length);
  },
  TIMEOUT_MS,
);

testUnless(whyNoNewerNomad ?? whyNoRelease(RELEASE_0_14))(
  "playHistories: finds the harmful writes and the needless reverts of release 0.14",
  async () => {
    const histories = [...HARMFUL_HISTORIES, ...HEALTHY_HISTORIES];
    const { harms, needlessReverts } = await playWithRelease(RELEASE_0_14, histories);
    expect([...harms.keys()].sort()).toEqual(HARMFUL_HISTORIES.map(({ name }) => name).sort());
    expect([...needlessReverts.keys()].sort()).toEqual(HEALTHY_HISTORIES.map(({ name }) => name).sort());
  },
  TIMEOUT_MS,
);

testUnless(whyNoNewerNomad ?? whyNoRelease(RELEASE_0_16))(
  "playHistories: finds that release 0.16 spreads a bad update of a system job that was never healthy",
  async () => {
    const { harms } = await playWithRelease(RELEASE_0_16, NEVER_HEALTHY_HISTORIES);
    expect([...harms.keys()]).toContain("never-healthy-crashes");
  },
  TIMEOUT_MS,
);
