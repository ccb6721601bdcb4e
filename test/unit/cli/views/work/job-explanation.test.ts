import { jobExplanationText } from "../../../../../src/cli/views/work/job-explanation.js";
import { explainJob } from "../../../../../src/features/steering/follow/job-explanation.js";
import { parseRankedJob, readRankedJob } from "../../../../../src/features/steering/follow/ranked-job.js";
import { rankAffinities } from "../../../../../src/features/steering/ranks/blocks.js";
import type { NodeView } from "../../../../../src/beacon/trust/node-view.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";

/** Node 3 is in another pool, node 4 loses packets, and node 5 has no sidecar. */
async function explained(on: number[], group: object = {}, followsRanks = true): Promise<string> {
  const model = new EligibilityModel(5);
  model.ranks = [1, 1, 1, 6, 5];
  model.client(3).pool = "gpu";
  model.addJob("api", on, { followsRanks, group: { Affinities: rankAffinities("near"), ...group } });
  const read = await readRankedJob(model.nomad(), { namespace: "default", jobId: "api" });
  const explanation = explainJob(parseRankedJob(Buffer.from(JSON.stringify(read))), {
    nodes: [1, 2, 3, 4].map(
      (n) => ({ name: `node-${n}`, trust: "pinned", state: { record: { nomadNodeId: `client-${n}` } } }) as NodeView,
    ),
    decisions: new Map(),
    warned: new Map([["node-4", "it loses packets"]]),
    stays: [{ allocationId: "api-1", reason: "No better node has room for it." }],
  });
  return jobExplanationText(explanation, { columns: Infinity, color: false });
}

describe("jobExplanationText", () => {
  test("shows each copy's rank, the better nodes of its pool, and why it stays", async () => {
    expect((await explained([1, 4, 5])).split("\n")).toEqual([
      "Job api, group web: 1 of 3 copies on the best nodes by policy near.",
      "Running copies follow the ranks.",
      "",
      "ALLOCATION  NODE             RANK",
      "api-0       node-1           1 (best)",
      "api-2       client client-5  5 (no data)",
      "api-1       node-4           6 (poor)",
      "",
      "client client-5 is worse than node-1, node-2 (rank 1): it has no sidecar",
      "node-4 is worse than node-1, node-2 (rank 1): it loses packets",
      "api-2: Nothing is moved off a node without data.",
      "api-1: No better node has room for it.",
    ]);
  });

  test.each<[string, number[], object, boolean]>([
    ["Only groups of three or more follow", [1, 4], {}, true],
    ['The data of its host volume "data" would stay behind', [1, 2, 4], { Volumes: { data: { Type: "host" } } }, true],
    ['The job lacks the line meta { ibrl_follow_ranks = "true" }', [1, 2, 4], {}, false],
  ])("says of a group that does not follow: %s", async (reason, on, group, followsRanks) => {
    expect(await explained(on, group, followsRanks)).toContain(`Running copies are not moved. ${reason}`);
  });
});
