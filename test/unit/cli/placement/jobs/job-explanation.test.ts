import { jobExplanationText } from "../../../../../src/cli/placement/jobs/job-explanation.js";
import { explainJob, type ExplanationInputs } from "../../../../../src/features/steering/explain/job-explanation.js";
import { clusterFactsOf, RankedJobReader } from "../../../../../src/features/steering/explain/job-reader.js";
import { parseRankedJob } from "../../../../../src/features/steering/explain/ranked-job.js";
import { guardSpread, rankAffinities } from "../../../../../src/features/steering/ranks/blocks.js";
import type { NodeView } from "../../../../../src/beacon/trust/node-view.js";
import type { Rank } from "../../../../../src/features/steering/ranks/rank.js";
import { candidate, decideOver, evaluator } from "../../../../harness/candidates.js";
import { EligibilityModel, type ModelAllocation } from "../../../../harness/eligibility-model.js";

interface Setting extends Partial<ExplanationInputs> {
  ranks?: Rank[];
  fields?: object;
  color?: boolean;
  last?: Partial<ModelAllocation>;
}

/** Node 2 is in the datacenter "edge", node 3 in another pool, node 4 loses packets, and node 5 has no sidecar. */
async function explained(
  onNodes: number[],
  group: object = {},
  followsRanks = true,
  { ranks = [1, 1, 1, 6, 5], fields = {}, last, color = false, ...inputs }: Setting = {},
): Promise<string> {
  const model = new EligibilityModel(5);
  model.ranks = ranks;
  model.client(2).datacenter = "edge";
  model.client(3).pool = "gpu";
  const job = model.addJobOnNodes("api", onNodes, {
    followsRanks,
    fields,
    group: { Affinities: rankAffinities("near"), Spreads: [guardSpread("near")], ...group },
  });
  Object.assign(job.allocations.at(-1)!, last);
  const userJobs = { clientsOutside: async () => [], unpromotedCanaries: async () => new Map() };
  const deps = { steering: model.nomad(), userJobs, health: model.health(), dependents: model.dependents() };
  const facts = { ...clusterFactsOf([], []), mayMark: false };
  const read = await new RankedJobReader(deps, facts).read({ namespace: "default", jobId: "api" });
  const explanation = explainJob(parseRankedJob(Buffer.from(JSON.stringify(read))), {
    nodes: [1, 2, 3, 4].map(
      (n) => ({ name: `node-${n}`, trust: "pinned", state: { record: { nomadNodeId: `client-${n}` } } }) as NodeView,
    ),
    decisions: new Map(),
    warned: new Map([["node-4", "it loses packets"]]),
    stays: [{ allocationId: "api-1", code: "waiting", reason: "No better node has room for it." }],
    pauses: [],
    failedJobs: new Map(),
    currentPolicies: ["near"],
    incomparable: [],
    rankedNames: ["*"],
    sourceArguments: [],
    ...inputs,
  });
  return jobExplanationText(explanation, { columns: Infinity, color });
}

describe("jobExplanationText", () => {
  test.each<Setting & { says: RegExp }>([
    { says: /cluster faults --since 7d.*api-1: No better node has room/s },
    {
      namespaces: [{ name: "default", refusal: "plan: refused", permission: "submit-job" }],
      says: /The dry run does not record any moves for this group.*--follow-namespace default/,
    },
  ])("shows a dry run, and says $says", async ({ says, ...setting }) => {
    const text = await explained([1, 4, 5], { Meta: { ibrl_follow_ranks: "dry-run" } }, true, setting);
    expect(text).toContain("Dry run: no allocation is moved to a better node.");
    expect(text).toMatch(says);
  });

  test("keeps the table's colours, and escapes the codes in a node's text", async () => {
    const text = await explained([4], {}, true, { color: true, warned: new Map([["node-4", "\u001b[2Jloss"]]) });
    expect(text).toContain("\u001b[1mALLOCATION");
    expect(text).toContain("\\u001b[2Jloss");
    expect(text).not.toContain("\u001b[2J");
  });

  test("shows each allocation's rank, the better nodes of its pool, and why it stays", async () => {
    expect((await explained([1, 4, 5])).split("\n")).toEqual([
      "Job api, group web: 1 of 3 allocations on the best nodes by policy near.",
      "All 2 good nodes that the job may use have the same rank, so none of them is preferred.",
      "Running allocations are moved to better-ranked nodes within their datacenter.",
      "",
      "Runs in   dc1 3, edge 0",
      "Balance   one zone, no spread",
      "Nearness  1 of 3 on best",
      "IBRL      moves soon",
      "",
      "ALLOCATION  NODE     RANK         ZONE",
      "api-0       node-1   1 (best)     dc1",
      "api-2       nomad-5  5 (no data)  dc1",
      "api-1       node-4   6 (poor)     dc1",
      "",
      "nomad-5 is worse than node-1, node-2 (rank 1): it has no sidecar",
      "node-4 is worse than node-1, node-2 (rank 1): it loses packets",
      "api-2: IBRL does not move allocations off a node with rank 5 (no data).",
      "api-1: No better node has room for it.",
      "",
      `Note: Healthy allocations move to a better datacenter only with ibrl_cross_datacenters = "true" in the job's meta.`,
    ]);
  });

  test.each<{ last: Partial<ModelAllocation>; best: number; line: string }>([
    {
      last: { isLive: false, fields: { ClientStatus: "failed" } },
      best: 1,
      line: "1 allocation is missing. Allocation api-1 failed on nomad-2.",
    },
    { last: { isLive: false }, best: 1, line: "1 allocation is missing.\n" },
    { last: { checks: { http: "critical" } }, best: 2, line: "Allocation api-1 on nomad-2 fails a check (http)." },
    { last: { checks: {} }, best: 2, line: "This command cannot see all of the group's checks." },
  ])("counts against the group's count, and says: $line", async ({ last, best, line }) => {
    const text = await explained([1, 2], { Services: [{ Checks: [{ Name: "http" }] }] }, true, { last });
    expect(text).toContain(`${best} of 2 allocations on the best nodes`);
    expect(text).toContain(line);
  });

  test.each<Setting & { says: string }>([
    {
      namespaces: [{ name: "default", refusal: "plan: refused", permission: "submit-job" }],
      says: "hypercore install --follow-namespace default",
    },
    { namespaces: [{ name: "ibrl" }], says: "has not tested its permissions in the namespace default" },
    { stays: [{ allocationId: "api-1", code: "health-unknown", reason: "" }], says: "some allocations cannot move" },
    { last: { isLive: false }, says: "a missing or unhealthy allocation" },
  ])("does not claim that allocations follow, but says once: $says", async ({ says, ...setting }) => {
    const text = await explained([1, 2, 2], {}, true, setting);
    expect(text.split(says)).toHaveLength(2);
    expect(text).not.toContain("Running allocations are moved");
  });

  test.each([true, false])(
    "names all missing parts at once, but only if the job has opted in: %s",
    async (hasOptedIn) => {
      const text = await explained([1, 2, 2], { Services: [{ Name: "api" }], Tasks: [{ Name: "main" }] }, hasOptedIn);
      expect(text.includes("Running allocations are not moved. None of the group's services has a check")).toBe(
        hasOptedIn,
      );
      expect(text.includes('Warning: The service "api" has no effective shutdown_delay')).toBe(hasOptedIn);
    },
  );

  test("says where the leader has located the target", async () => {
    const places = [{ node: "db-1", zone: "b", how: "label" as const, standIns: [] }];
    const targets = new Map([["near", [{ selector: "pg[tag=rw]", places, warnings: [] }]]]);
    expect(await explained([1], {}, true, { targets })).toContain("\nrw.pg is on db-1, in b by its label.\n");
  });

  test("names a pause, and the job whose failed starts gave a node rank 5", async () => {
    const failedJobs = new Map([["client-1", "shop"]]);
    const text = await explained([1, 2, 2], {}, true, { ranks: [5, 1, 1, 6, 5], failedJobs, pauses: ["Paused."] });
    expect(text).toContain("automatic moves, but moves are paused.\nPaused.\n");
    expect(text).toContain("node-1 is worse than node-2 (rank 1): allocations of job shop failed to start on it");
  });

  test.each([
    { pasted: [-60, -40], own: [100], warnings: 1 },
    { pasted: [-60, -40], own: [25, 75, 30], warnings: 1 },
    { pasted: [-40, -60], own: [40], warnings: 1 },
    { pasted: [-60, -40], own: [50], warnings: 0 },
    { pasted: [-60, -40], own: [], warnings: 0 },
    { pasted: rankAffinities("near").map(({ Weight }) => Weight), own: [100, 50, 50, 60], warnings: 0 },
  ])("gives $warnings warnings for the pasted weights $pasted beside $own", async ({ pasted, own, warnings }) => {
    const Affinities = [
      ...rankAffinities("near").map((block, i) => ({ ...block, Weight: pasted[i] })),
      ...own.map((Weight) => ({ LTarget: "${node.class}", Operand: "=", RTarget: "big", Weight })),
    ];
    expect((await explained([1, 2, 2], { Affinities })).match(/can cancel the weights/g) ?? []).toHaveLength(warnings);
  });

  const ranks: Rank[] = [3, 1, 1, 6, 5];

  test("names the fault of a node that still has the best rank", async () => {
    const text = await explained([1, 2, 4], {}, true, { ranks: [1, 1, 1, 1, 5] });
    expect(text).toMatch(/2 of 3 allocations on the best.*node-4 has a fault: it loses packets/s);
  });

  test.each([
    { latencyUs: 40_000, reason: "latency 40 ms instead of 10 ms" },
    { latencyUs: 10_000, reason: "its rank has not caught up" },
    { latencyUs: 1_000, reason: "its rank has not caught up" },
  ])("explains a worse rank at a current latency of $latencyUs us: $reason", async ({ latencyUs, reason }) => {
    const spawn = evaluator({ scoring: { latency_weight: 1 } });
    const decisions = new Map([["near", await decideOver([candidate(1, { latencyUs }), candidate(2)], { spawn })]]);
    expect(await explained([1, 2, 2], {}, true, { ranks, decisions })).toContain(`than node-2 (rank 1): ${reason}`);
  });

  test("does not say that allocations follow frozen ranks", async () => {
    expect(await explained([1, 1, 2], {}, true, { currentPolicies: [] })).toContain(
      "but the nodes' ranks are not being updated",
    );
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

  test("needs no second key for a policy with a target", async () => {
    const targets = new Map([["near", [{ selector: "db", places: [], warnings: [] }]]]);
    expect(await explained([1, 4, 5], {}, true, { targets })).not.toContain("datacenter");
  });

  test("compares no datacenters if the policy has that tag", async () => {
    const decisions = new Map([
      ["near", await decideOver([], { spawn: evaluator({ tags: ["ibrl:rank-by-datacenter"] }) })],
    ]);
    expect(await explained([1, 1, 1], {}, true, { ranks, decisions })).not.toMatch(/worse than|ibrl(:|_cross)/);
  });

  test.each<{ reason: string; onNodes: number[]; group: object; followsRanks: boolean }>([
    {
      reason: 'A single allocation is down during a move. To accept that, add ibrl_min_healthy = "0"',
      onNodes: [4],
      group: {},
      followsRanks: true,
    },
    {
      reason: "The group's count of 2 must exceed its ibrl_min_healthy of 2",
      onNodes: [1, 4],
      group: { Meta: { ibrl_min_healthy: "2" } },
      followsRanks: true,
    },
    {
      reason: "The group's ibrl_min_healthy must be a whole number",
      onNodes: [1, 4],
      group: { Meta: { ibrl_min_healthy: "one" } },
      followsRanks: true,
    },
    {
      reason: 'The data of the host volume "data" would stay behind',
      onNodes: [1, 2, 4],
      group: { Volumes: { data: { Type: "host" } } },
      followsRanks: true,
    },
    {
      reason: `The job's meta does not set ibrl_follow_ranks = "true"`,
      onNodes: [1, 2, 4],
      group: {},
      followsRanks: false,
    },
  ])("says of a group that does not follow: $reason", async ({ reason, onNodes, group, followsRanks }) => {
    expect(await explained(onNodes, group, followsRanks)).toContain(`Running allocations are not moved. ${reason}`);
  });
});
