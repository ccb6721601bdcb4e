import { NomadError, type SendNomadCall } from "../../../../../src/agents/nomad/api.js";
import { steeringCalls } from "../../../../../src/agents/nomad/steering/calls.js";
import { NO_SELECTION, type Selection } from "../../../../../src/agents/nomad/steering/selection.js";
import { userJobCalls } from "../../../../../src/agents/nomad/user-jobs.js";
import { explainJobs } from "../../../../../src/cli/placement/jobs/explain-jobs.js";
import { jobOverviewText } from "../../../../../src/cli/placement/jobs/job-overview.js";
import { readServiceJobs } from "../../../../../src/cli/placement/jobs/service-jobs.js";
import { leaderLockKey } from "../../../../../src/features/placement/leader/leader-lock.js";
import { clusterFactsOf } from "../../../../../src/features/steering/explain/job-reader.js";
import { rankAffinities } from "../../../../../src/features/steering/ranks/blocks.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";

const CLIENTS = ["zone-a", "zone-a", "zone-b"].map((zone, i) => ({
  ID: `client-${i}`,
  Name: `node-${i}`,
  Status: "ready",
  SchedulingEligibility: "eligible",
  Datacenter: "dc1",
  ModifyIndex: 1,
  Meta: { zone },
}));
const CHECKED = { Services: [{ Name: "web", Checks: [{ Name: "http", Type: "http" }] }], ShutdownDelay: 20e9 };

/** Returns a job with a spread over the zones. `scriptedNomad` runs both of its allocations in zone-a. */
function pair(ID: string, fields: object = {}, group: object = {}) {
  const TaskGroups = [{ Name: "web", Count: 2, Spreads: [{ Attribute: "${meta.zone}" }], ...group }];
  return {
    ID,
    Namespace: "shop",
    Type: "service",
    Status: "running",
    Version: 0,
    JobModifyIndex: 1,
    TaskGroups,
    ...fields,
  };
}

function scriptedNomad(
  jobs: readonly ReturnType<typeof pair>[],
  {
    refused = [],
    deploying = [],
    shortIds = false,
  }: { refused?: string[]; deploying?: string[]; shortIds?: boolean } = {},
) {
  const paths: string[] = [];
  const running = { TaskGroup: "web", JobVersion: 0, ClientStatus: "running", DesiredStatus: "run", Namespace: "shop" };
  const allocations = jobs.flatMap(({ ID: JobID }) =>
    [0, 1].map((i) => ({
      ID: `${shortIds ? "alloc" : JobID}-${i}`,
      Name: `${JobID}.web[${i}]`,
      JobID,
      NodeID: `client-${i}`,
      ...running,
    })),
  );
  const respond = (path: string, filter = "") => {
    const [, , kind, id = "", part] = path.split("/");
    if (kind === "jobs") return jobs;
    if (kind === "nodes") return filter === "" ? CLIENTS : [];
    if (kind === "node") return CLIENTS.find(({ ID }) => ID === id);
    if (kind === "allocations") return allocations;
    if (kind === "deployments")
      return deploying.map((JobID) => ({ JobID, Namespace: "shop", Status: "running", TaskGroups: { web: {} } }));
    if (refused.includes(id)) throw new NomadError("permission", "job", "Permission denied");
    if (part === "deployment") return null;
    return part === "allocations" ? allocations.filter(({ JobID }) => JobID === id) : jobs.find(({ ID }) => ID === id);
  };
  const send: SendNomadCall = async ({ path, query }, decode) => {
    paths.push(path);
    return decode(respond(path, query?.["filter"]));
  };
  const nomad = { steering: steeringCalls(send), userJobs: userJobCalls(send) };
  const read = (selection: Partial<Selection> = {}) => {
    const facts = { ...clusterFactsOf([], []), selection: { ...NO_SELECTION, ...selection } };
    return readServiceJobs(nomad, facts, { health: new EligibilityModel(0).health() });
  };
  return { paths, read };
}

describe("the controllers in one zone", () => {
  async function overviewUnder(allocationId: string | undefined) {
    const { jobs } = await scriptedNomad([pair("hypercore-ibrl-controller")], { shortIds: true }).read();
    const lock = { name: leaderLockKey("dc1"), value: Buffer.from(JSON.stringify({ node: "x", allocationId })) };
    const context = { source: undefined, nodes: [], documents: [lock], sourceArguments: [] };
    return jobOverviewText((await explainJobs(jobs, context)).jobs, { columns: Infinity, color: false });
  }

  test.each([
    ["alloc-0", "alloc-1"],
    ["alloc-1", "alloc-0"],
  ])("get the command that spares the leader %s", async (leader, waiting) => {
    expect(await overviewUnder(leader)).toContain(
      `Both controllers run in zone-a, and would fail with it. Stop the waiting one with \`nomad alloc stop -namespace=shop ${waiting}\`.`,
    );
  });

  test("get no allocation's ID while the leader is unknown", async () => {
    expect(await overviewUnder(undefined)).toContain("`hypercore cluster leader` names the one that leads.");
  });
});

describe("readServiceJobs", () => {
  test("makes one request for each job and each client, besides four lists", async () => {
    const { paths, read } = scriptedNomad(Array.from({ length: 50 }, (_, i) => pair(`job-${i}`)));
    const { jobs } = await read();
    expect(jobs.filter(({ groups }) => groups[0]?.balance === "uneven")).toHaveLength(50);
    expect(jobs[0]?.groups[0]?.places).toEqual([
      { name: "zone-a", count: 2 },
      { name: "zone-b", count: 0 },
    ]);
    expect(paths).toHaveLength(50 + CLIENTS.length + 4);
  });

  test("applies the selection, and reads the health only of the jobs that IBRL may move", async () => {
    const { paths, read } = scriptedNomad([
      pair("api", {}, CHECKED),
      pair("billing", {}, CHECKED),
      pair("cart", { Meta: { ibrl_rebalance: "false" } }, CHECKED),
      pair("worker"),
    ]);
    const { jobs } = await read({ include: ["shop"], except: ["shop/billing"] });
    expect(jobs.map(({ groups }) => groups[0]?.rebalancing)).toMatchObject([
      { mode: "true", isTurnedOff: false },
      { isTurnedOff: true },
      { isTurnedOff: true },
      { isTurnedOff: false, skipped: { code: "no-check" } },
    ]);
    expect(paths.filter((path) => /^\/v1\/job\/.*\/allocations/.test(path))).toEqual(["/v1/job/api/allocations"]);
  });

  test("keeps a batch job only if it uses ranks", async () => {
    const ranked = pair("encode", { Type: "batch" }, { Affinities: rankAffinities("cheap") });
    const { jobs } = await scriptedNomad([pair("backup", { Type: "batch" }), ranked]).read();
    expect(jobs.map(({ jobId }) => jobId)).toEqual(["encode"]);
  });

  test("does not judge the balance during a deployment", async () => {
    const { jobs } = await scriptedNomad([pair("api"), pair("cart")], { deploying: ["cart"] }).read();
    expect(jobs.map(({ groups }) => groups[0]?.balance)).toEqual(["uneven", "deploying"]);
  });

  test("names the jobs that the token may list but not read, and fails if it may read none", async () => {
    const { jobs, warnings } = await scriptedNomad([pair("api"), pair("vault")], { refused: ["vault"] }).read();
    expect(jobs.map(({ jobId }) => jobId)).toEqual(["api"]);
    expect(warnings).toEqual([expect.stringMatching(/^Cannot read shop\/vault from Nomad: .*Permission denied/)]);
    await expect(scriptedNomad([pair("vault")], { refused: ["vault"] }).read()).rejects.toMatchObject({
      code: "permission",
    });
  });
});
