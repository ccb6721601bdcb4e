import { decodeMovableJob } from "../../../../../src/agents/nomad/steering/jobs.js";

function decodeGroup(fields: object, { Meta = {}, others = [] as object[] } = {}) {
  const TaskGroups = [{ Name: "web", Count: 2, ...fields }, ...others];
  return decodeMovableJob({ Namespace: "default", ID: "api", Name: "api", Version: 0, Meta, TaskGroups }).groups.get(
    "web",
  )!;
}

const listing = (call: string) => [{ Templates: [{ EmbeddedTmpl: `{{ range ${call} }}`, ChangeMode: "restart" }] }];

describe("decodeMovableJob", () => {
  test.each([
    { job: "true", group: undefined, optsIn: true, mayLeaveData: true },
    { job: "true", group: "false", optsIn: false, mayLeaveData: false },
    { job: "true", group: "no", optsIn: false, mayLeaveData: false },
    { job: undefined, group: "true", optsIn: false, mayLeaveData: true },
    { job: "false", group: "true", optsIn: false, mayLeaveData: true },
  ])("resolves keys that are $job in the job and $group in the group", ({ job, group, optsIn, mayLeaveData }) => {
    const keys = ["ibrl_follow_ranks", "ibrl_leave_bad_hosts", "ibrl_cross_datacenters", "ibrl_leave_data"];
    const metaOf = (value: string | undefined) => ({ Meta: Object.fromEntries(keys.map((key) => [key, value])) });
    expect(decodeGroup(metaOf(group), metaOf(job))).toMatchObject({
      followsRanks: optsIn,
      leavesBadHosts: job && optsIn,
      crossesDatacenters: optsIn,
      mayLeaveData,
    });
  });

  test.each([
    { job: "dry-run", group: undefined, isDryRun: true },
    { job: "dry-run", group: "true", isDryRun: true },
    { job: "true", group: "dry-run", isDryRun: true },
    { job: "dry-run", group: "false", isDryRun: false },
    { job: undefined, group: "dry-run", isDryRun: false },
    { job: "dryrun", group: undefined, isDryRun: false },
  ])("does not follow with $job in the job and $group in the group", ({ job, group, isDryRun }) => {
    const metaOf = (value: string | undefined) => ({ Meta: { ibrl_follow_ranks: value } });
    expect(decodeGroup(metaOf(group), metaOf(job))).toMatchObject({ followsRanks: false, isDryRun });
  });

  test.each([
    { title: "a task's service", group: { Tasks: [{ Services: [{}] }] }, isUnchecked: true },
    { title: "only a proxy's checks", group: { Services: [{ Connect: { SidecarService: {} } }] }, isUnchecked: true },
    { title: "a check in one of two services", group: { Services: [{}, { Checks: [{}] }] }, isUnchecked: false },
    { title: "no service", group: {}, isUnchecked: false },
    { title: "one allocation", group: { Count: 1, Services: [{}] }, isUnchecked: false },
  ])("a group with $title is unchecked: $isUnchecked", ({ group, isUnchecked }) => {
    expect(decodeGroup(group).health).toMatchObject({ isUnchecked, minHealthyMs: isUnchecked ? 120_000 : 0 });
  });

  const Networks = [{ DynamicPorts: [{ Label: "http" }], ReservedPorts: null }];

  test.each([
    { title: "a dynamic port", group: { Networks }, waitMs: 120_000 },
    { title: "a static port", group: { Networks: [{ ReservedPorts: [{ Value: 53 }] }] }, waitMs: 120_000 },
    { title: "a port in a task's resources", group: { Tasks: [{ Resources: { Networks } }] }, waitMs: 120_000 },
    { title: "a network without ports", group: { Networks: [{ Mode: "bridge" }] }, waitMs: 0 },
    { title: "a port and a check", group: { Networks, Services: [{ Checks: [{}] }] }, waitMs: 0 },
  ])("a group with $title may move, and its tasks must have run for $waitMs ms", ({ group, waitMs }) => {
    const expected = { isUnchecked: false, uncheckedWaitMs: waitMs, minHealthyMs: waitMs };
    expect(decodeGroup(group).health).toMatchObject(expected);
  });

  test.each([
    { call: 'service "api"', service: {}, restarts: true },
    { call: 'nomadService "api"', service: { Provider: "nomad" }, restarts: true },
    { call: 'nomadService "api"', service: {}, restarts: false },
    { call: 'service (env "NOMAD_JOB_NAME")', service: {}, restarts: true },
    { call: 'service (key "upstream")', service: {}, restarts: false },
    { call: 'service "db"', service: {}, restarts: false },
    { call: 'service "peer.api"', service: { Tags: ["peer"] }, restarts: true },
    { call: 'service "primary.api"', service: { Tags: ["replica"] }, restarts: false },
    { call: 'service "primary.api"', service: { Tags: ["${meta.role}"] }, restarts: true },
    { call: 'service "primary.api"', service: { EnableTagOverride: true }, restarts: true },
  ])("the template $call restarts a group with the service $service: $restarts", ({ call, service, restarts }) => {
    const group = decodeGroup({ Services: [{ Name: "${NOMAD_JOB_NAME}", ...service }], Tasks: listing(call) });
    expect(group.restartingService).toBe(restarts ? "api" : undefined);
  });

  test("keeps what a template tells, but not its text", () => {
    const TaskGroups = [{ Name: "web", Count: 2, Tasks: listing('service "db" }} long {{ env "NOMAD_ALLOC_INDEX"') }];
    const { document, groups } = decodeMovableJob({ Namespace: "default", ID: "api", Version: 0, TaskGroups });
    expect(groups.get("web")).toMatchObject({ doubt: "alloc-index", templates: { restarting: [{ name: "db" }] } });
    expect(JSON.stringify([document, ...groups])).not.toContain("long");
  });

  test("another group's template does not restart the group", () => {
    const others = [{ Name: "front", Count: 2, Tasks: listing('service "api"') }];
    expect(decodeGroup({ Services: [{ Name: "api" }] }, { others }).restartingService).toBeUndefined();
  });
});
