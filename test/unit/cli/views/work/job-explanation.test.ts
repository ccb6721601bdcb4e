import { jobExplanationText } from "../../../../../src/cli/views/work/job-explanation.js";
import { explainJob, type ExplanationInputs } from "../../../../../src/features/steering/explain/job-explanation.js";
import { parseRankedJob, RankedJobReader } from "../../../../../src/features/steering/explain/ranked-job.js";
import { rankAffinities } from "../../../../../src/features/steering/ranks/blocks.js";
import type { NodeView } from "../../../../../src/beacon/trust/node-view.js";
import type { Rank } from "../../../../../src/features/steering/ranks/rank.js";
import { candidate, decideOver, evaluator } from "../../../../harness/candidates.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";

interface Setting extends Partial<ExplanationInputs> {
  ranks?: Rank[];
  fields?: object;
}

/** Node 2 is in the datacenter "edge", node 3 in another pool, node 4 loses packets, and node 5 has no sidecar. */
async function explained(
  on: number[],
  group: object = {},
  followsRanks = true,
  { ranks = [1, 1, 1, 6, 5], fields = {}, ...inputs }: Setting = {},
): Promise<string> {
  const model = new EligibilityModel(5);
  model.ranks = ranks;
  model.client(2).datacenter = "edge";
  model.client(3).pool = "gpu";
  model.addJob("api", on, { followsRanks, fields, group: { Affinities: rankAffinities("near"), ...group } });
  const userJobs = { clientsOutside: async () => [], unpromotedCanaries: async () => new Map() };
  const read = await new RankedJobReader({ eligibility: model.nomad(), userJobs }).read({
    namespace: "default",
    jobId: "api",
  });
  const explanation = explainJob(parseRankedJob(Buffer.from(JSON.stringify(read))), {
    nodes: [1, 2, 3, 4].map(
      (n) => ({ name: `node-${n}`, trust: "pinned", state: { record: { nomadNodeId: `client-${n}` } } }) as NodeView,
    ),
    decisions: new Map(),
    warned: new Map([["node-4", "it loses packets"]]),
    stays: [{ allocationId: "api-1", reason: "No better node has room for it." }],
    currentPolicies: ["near"],
    incomparable: [],
    rankedNames: ["*"],
    sourceArguments: [],
    ...inputs,
  });
  return jobExplanationText(explanation, { columns: Infinity, color: false });
}

describe("jobExplanationText", () => {
  test("shows each allocation's rank, the better nodes of its pool, and why it stays", async () => {
    expect((await explained([1, 4, 5])).split("\n")).toEqual([
      "Job api, group web: 1 of 3 allocations on the best nodes by policy near.",
      "All 2 good nodes that the job may use tie, so the ranks do not choose between them.",
      "Running allocations follow the ranks.",
      "",
      "ALLOCATION  NODE     RANK",
      "api-0       node-1   1 (best)",
      "api-2       nomad-5  5 (no data)",
      "api-1       node-4   6 (poor)",
      "",
      "nomad-5 is worse than node-1, node-2 (rank 1): it has no sidecar",
      "node-4 is worse than node-1, node-2 (rank 1): it loses packets",
      "api-2: Nothing is moved off a node without data.",
      "api-1: No better node has room for it.",
    ]);
  });

  const ranks: Rank[] = [3, 1, 1, 6, 5];

  test("names the fault of a node that still has the best rank", async () => {
    const text = await explained([1, 2, 4], {}, true, { ranks: [1, 1, 1, 1, 5] });
    expect(text).toMatch(/2 of 3 allocations on the best.*node-4 has a fault: it loses packets/s);
  });

  test.each([
    { latencyUs: 40_000, reason: "latency 40 ms instead of 10 ms" },
    { latencyUs: 10_000, reason: "only by earlier values" },
    { latencyUs: 1_000, reason: "only by earlier values" },
  ])("explains a worse rank at a current latency of $latencyUs us: $reason", async ({ latencyUs, reason }) => {
    const spawn = evaluator({ scoring: { latency_weight: 1 } });
    const decisions = new Map([["near", await decideOver([candidate(1, { latencyUs }), candidate(2)], { spawn })]]);
    expect(await explained([1, 2, 2], {}, true, { ranks, decisions })).toContain(`than node-2 (rank 1): ${reason}`);
  });

  test("does not say that allocations follow frozen ranks", async () => {
    expect(await explained([1, 1, 2], {}, true, { currentPolicies: [] })).toContain("but those are frozen");
  });

  test("names the job's own blocks only if a better node exists", async () => {
    const own = { LTarget: "${node.class}", Operand: "=", RTarget: "big", Weight: 70 };
    const group = { Spreads: [{ Attribute: "${meta.rack}" }], Affinities: [...rankAffinities("near"), own] };
    expect((await explained([1, 2], group, false, { ranks })).match(/own .* competes/g)).toEqual([
      "own spread on ${meta.rack} competes",
      "own affinity on ${node.class} competes",
    ]);
    expect(await explained([2, 2], group, false, { ranks })).not.toMatch(/competes|tie/);
  });

  test("names the second meta key only to a following job that lacks it", async () => {
    const fields = { Meta: { ibrl_follow_ranks: "true", ibrl_cross_datacenters: "true" } };
    expect(await explained([1, 1, 2], {}, true, { ranks })).toContain('ibrl_cross_datacenters = "true"');
    expect(await explained([1, 1, 2], {}, true, { ranks, fields })).not.toContain("ibrl_cross");
  });

  test("compares no datacenters if the policy has that tag", async () => {
    const decisions = new Map([
      ["near", await decideOver([], { spawn: evaluator({ tags: ["ibrl:rank-by-datacenter"] }) })],
    ]);
    expect(await explained([1, 1, 1], {}, true, { ranks, decisions })).not.toMatch(/worse than|ibrl[_:]/);
  });

  test.each<{ reason: string; on: number[]; group: object; followsRanks: boolean }>([
    {
      reason: 'A move would leave only one healthy allocation. To accept that, add ibrl_min_healthy = "1"',
      on: [1, 4],
      group: {},
      followsRanks: true,
    },
    {
      reason: 'A single allocation is down during a move. To accept that, add ibrl_min_healthy = "0"',
      on: [4],
      group: {},
      followsRanks: true,
    },
    {
      reason: "The group's count of 2 must exceed its ibrl_min_healthy of 2",
      on: [1, 4],
      group: { Meta: { ibrl_min_healthy: "2" } },
      followsRanks: true,
    },
    {
      reason: "The group's ibrl_min_healthy must be a whole number",
      on: [1, 4],
      group: { Meta: { ibrl_min_healthy: "one" } },
      followsRanks: true,
    },
    {
      reason: 'The data of the host volume "data" would stay behind',
      on: [1, 2, 4],
      group: { Volumes: { data: { Type: "host" } } },
      followsRanks: true,
    },
    { reason: `The job's meta lacks ibrl_follow_ranks = "true"`, on: [1, 2, 4], group: {}, followsRanks: false },
  ])("says of a group that does not follow: $reason", async ({ reason, on, group, followsRanks }) => {
    expect(await explained(on, group, followsRanks)).toContain(`Running allocations are not moved. ${reason}`);
  });
});
