/** Tests which requests the finder makes, with scripted responses. job-histories.test.ts runs it on Nomad. */
import { NomadError } from "../../../../../src/agents/nomad/api.js";
import { stuckJobFinder } from "../../../../../src/agents/nomad/steering/stuck-job-finder.js";

const allocation = (NodeID: string, JobVersion: number, ClientStatus = "running") => ({
  ID: `${NodeID}-${JobVersion}`,
  Name: "web.web[0]",
  TaskGroup: "web",
  NodeID,
  JobVersion,
  ClientStatus,
  CreateTime: 0,
  DesiredStatus: ClientStatus === "running" ? "run" : "stop",
});

const client = (ID: string, fields: object) => ({
  ID,
  Status: "ready",
  SchedulingEligibility: "eligible",
  Datacenter: "eu-1",
  NodePool: "edge",
  Version: "1.11.3",
  ...fields,
});

const listOf = (Type: string, { JobModifyIndex = 70, ModifyIndex = 80 } = {}) => [
  { ID: "web", Namespace: "shop", Type, JobModifyIndex, JobSummary: { ModifyIndex } },
];

function nomadWith(Type: string, { Canary = 1, serverVersion = "1.11.3" } = {}) {
  const responses: Record<string, unknown> = {
    "/v1/jobs": listOf(Type),
    "/v1/job/web": {
      Type,
      Version: 3,
      JobModifyIndex: 70,
      NodePool: "edge",
      Datacenters: ["eu-*"],
      TaskGroups: [{ Name: "web", Count: 1, Update: { Canary, MaxParallel: 1 } }],
    },
    "/v1/job/web/allocations": [allocation("a", 2), allocation("b", 3, "complete")],
    "/v1/job/web/deployment": null,
    "/v1/nodes": [],
    "/v1/evaluations": [],
  };
  const paths: string[] = [];
  const token = { readsAll: true };
  const find = stuckJobFinder({
    send: async ({ path }, decode) => {
      paths.push(path);
      if (responses[path] === undefined) throw new NomadError("not-found", "job", "job not found");
      return decode(responses[path]);
    },
    nowMs: () => 600_000,
    serverVersions: async () => [serverVersion],
    requireAllNamespaces: async () => {
      if (!token.readsAll) throw new NomadError("permission", "jobs", "Permission denied");
    },
  });
  return { find, responses, paths, token };
}

const WEB = { namespace: "shop", jobId: "web", revertTo: 2 };

describe("stuckJobFinder", () => {
  test("gives a system job its pool and datacenters, and a service the clients of all its allocations", async () => {
    expect(await nomadWith("system").find()).toEqual([{ ...WEB, reach: { pool: "edge", datacenters: ["eu-*"] } }]);
    expect(await nomadWith("service").find()).toEqual([{ ...WEB, reach: { clientIds: new Set(["a", "b"]) } }]);
  });

  test.each([
    [3, "running", 0],
    [3, "paused", 1],
    [3, "failed", 1],
    [2, "running", 1],
    [2, "successful", 1],
  ])("with a system deployment of version %d that is %s, finds %d", async (JobVersion, Status, count) => {
    const { find, responses } = nomadWith("system");
    responses["/v1/job/web/allocations"] = [allocation("a", 2), allocation("b", 3)];
    responses["/v1/job/web/deployment"] = { JobVersion, Status };
    expect(await find()).toHaveLength(count);
  });

  test("does not read a system job before Nomad 1.11, where each staggered update would look stuck", async () => {
    const { find, paths } = nomadWith("system", { serverVersion: "1.10.5" });
    expect(await find()).toEqual([]);
    expect(paths).toEqual(["/v1/jobs"]);
  });

  test.each([
    ["service", { Status: "down" }, 0],
    ["system", { Status: "down" }, 0],
    ["system", { Drain: true }, 1],
    ["system", { SchedulingEligibility: "ineligible" }, 1],
  ])("for an old allocation of a %s job on a client with %j, finds %d", async (type, fields, count) => {
    const { find, responses } = nomadWith(type);
    responses["/v1/nodes"] = [client("a", fields)];
    expect(await find()).toHaveLength(count);
  });

  test.each([
    ["eu-1", { revertTo: undefined, needsEvaluation: true }],
    ["us-1", { revertTo: 2 }],
  ])("for a system job without a deployment, beside an old client in %s, finds %j", async (Datacenter, verdict) => {
    const { find, responses } = nomadWith("system");
    responses["/v1/job/web/allocations"] = [allocation("a", 2), allocation("b", 3)];
    responses["/v1/nodes"] = [client("b", { Version: "1.10.5", Datacenter })];
    expect(await find()).toMatchObject([verdict]);
  });

  test("reads a job that cannot become stuck only once for each revision", async () => {
    const { find, paths, responses } = nomadWith("service", { Canary: 0 });
    responses["/v1/job/web/allocations"] = [allocation("a", 2, "lost"), allocation("b", 3)];
    await find();
    await find();
    responses["/v1/jobs"] = listOf("service", { JobModifyIndex: 71 });
    await find();
    expect(paths.filter((path) => ["/v1/jobs", "/v1/job/web"].includes(path))).toEqual([
      "/v1/jobs",
      "/v1/job/web",
      "/v1/jobs",
      "/v1/jobs",
      "/v1/job/web",
    ]);
  });

  test.each([
    ["/v1/jobs", listOf("system", { JobModifyIndex: 71 })],
    ["/v1/jobs", listOf("system", { ModifyIndex: 81 })],
    ["/v1/job/web/deployment", { JobVersion: 3, Status: "running" }],
  ])("lists a failed system job's allocations again only after a change of %s (case %#)", async (path, changed) => {
    const { find, responses } = nomadWith("system");
    await find();
    responses["/v1/job/web/allocations"] = [allocation("a", 3)];
    expect(await find()).toMatchObject([WEB]);
    responses[path] = changed;
    expect(await find()).toEqual([]);
  });

  test("neither advises a revert nor remembers a hold while an update in place waits for the scheduler", async () => {
    const { find, responses } = nomadWith("system");
    responses["/v1/evaluations"] = [{ Namespace: "shop", JobID: "web", TriggeredBy: "job-register" }];
    expect(await find()).toMatchObject([{ jobId: "web", revertTo: undefined }]);
    responses["/v1/evaluations"] = [];
    responses["/v1/job/web/allocations"] = [allocation("a", 3)];
    expect(await find()).toEqual([]);
  });

  test("notices that Nomad has collected the failed deployment of a rolling update", async () => {
    const { find, responses } = nomadWith("service", { Canary: 0 });
    responses["/v1/job/web/deployment"] = { JobVersion: 3, Status: "failed" };
    expect(await find()).toEqual([]);
    responses["/v1/job/web/deployment"] = null;
    expect(await find()).toMatchObject([WEB]);
  });

  test("notices that a deployment has failed since the last check", async () => {
    const { find, responses } = nomadWith("service");
    responses["/v1/job/web/deployment"] = { JobVersion: 3, Status: "running" };
    expect(await find()).toEqual([]);
    responses["/v1/job/web/deployment"] = null;
    expect(await find()).toMatchObject([WEB]);
  });

  test("skips a job that was purged after the list", async () => {
    const { find, responses } = nomadWith("service");
    delete responses["/v1/job/web"];
    expect(await find()).toEqual([]);
  });

  test("rejects if the token cannot see every namespace", async () => {
    const { find, token } = nomadWith("service");
    token.readsAll = false;
    await expect(find()).rejects.toMatchObject({ code: "permission" });
  });
});
