/** Plays 600 generated histories of jobs on Nomad 1.11.3. The same test must find the known faults of release 0.14. */
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { testRunFolder } from "../harness/cluster.js";
import {
  generateHistory,
  HARMFUL_HISTORIES,
  HEALTHY_HISTORIES,
  HISTORIES_PER_SERVER,
  ROUNDS,
} from "../harness/job-histories/generate.js";
import { playHistories } from "../harness/job-histories/play.js";
import { whyNoNewerNomad } from "../harness/job-lab.js";
import { testUnless } from "../harness/needs.js";
import { builtRelease, whyNoRelease } from "../harness/released.js";

const RELEASE_0_14 = "f9f139e3";
const TIMEOUT_MS = 900_000;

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
    const folder = testRunFolder();
    try {
      const module = join(await builtRelease(folder, RELEASE_0_14), "dist/agents/nomad/connect.js");
      const { connectNomad } = await import(pathToFileURL(module).href);
      const { harms, needlessReverts } = await playHistories(
        [...HARMFUL_HISTORIES, ...HEALTHY_HISTORIES],
        connectNomad,
      );
      expect([...harms.keys()].sort()).toEqual(HARMFUL_HISTORIES.map(({ name }) => name).sort());
      expect([...needlessReverts.keys()].sort()).toEqual(HEALTHY_HISTORIES.map(({ name }) => name).sort());
    } finally {
      await folder.remove();
    }
  },
  TIMEOUT_MS,
);
