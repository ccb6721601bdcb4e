import { NomadError } from "../../../../../src/agents/nomad/api.js";
import { steeringCalls } from "../../../../../src/agents/nomad/steering/calls.js";
import { decodeMovableJob } from "../../../../../src/agents/nomad/steering/jobs.js";
import { DependentJobs } from "../../../../../src/features/steering/moves/dependent-jobs.js";
import { stayText } from "../../../../../src/features/steering/moves/stay-reason.js";

const LISTING = '{{ range service "cart" }}{{ .Address }}{{ end }}';
const jobOf = (ID: string, TaskGroups: object[], fields: object = {}) => ({
  ID,
  Name: ID,
  Namespace: "default",
  Version: 0,
  JobModifyIndex: 1,
  TaskGroups,
  ...fields,
});

function listingGroup({ text = LISTING, template = {}, task = {}, group = {} } = {}) {
  const Templates = [{ EmbeddedTmpl: text, ChangeMode: "restart", ...template }];
  return { Name: "edge", Count: 1, Tasks: [{ Templates, ...task }], ...group };
}

/** The job `cart` has the group `web`, whose service has the job's name. */
function cluster(others: ReturnType<typeof jobOf>[], { Provider = "consul", ownGroups = [] as object[] } = {}) {
  const web = { Name: "web", Count: 3, Services: [{ Name: "${NOMAD_JOB_NAME}", Provider, Tags: ["v1.2"] }] };
  const cart = jobOf("cart", [web, ...ownGroups]);
  const state = { nowMs: 0, paths: [] as string[], errors: new Map<string, NomadError["code"]>() };
  const nomad = steeringCalls(async ({ path }, decode) => {
    state.paths.push(path);
    const code = state.errors.get(path);
    if (code !== undefined) throw new NomadError(code, "job", code);
    const jobs = [cart, ...others];
    return decode(path === "/v1/jobs" ? jobs : jobs.find(({ ID }) => path === `/v1/job/${ID}`));
  });
  const dependents = new DependentJobs({ nomad, clock: { monoMs: () => state.nowMs } });
  const reasons = async (group = "web") =>
    (await dependents.obstacles(decodeMovableJob(cart), group)).map((reason) => stayText(reason, 0));
  return { state, reasons };
}

describe("DependentJobs", () => {
  const ACCEPTS = { Meta: { ibrl_may_restart: "true" } };
  const launched = (Running: number) => ({ Periodic: true, JobSummary: { Children: { Running } } });

  test.each([
    { job: { Namespace: "shop" }, names: ["shop/front"] },
    { text: '{{- range $i, $s := (service "v1.2.cart@dc1~_agent|passing") -}}', names: ["front"] },
    { text: '{{ service "v2.cart" }}', names: [] },
    { text: "{{ range connect `cart` }}", names: ["front"] },
    { text: '[[ service "cart" ]]', template: { LeftDelim: "[[", RightDelim: "]]" }, names: ["front"] },
    { text: '{{ nomadService 2 (env "NOMAD_ALLOC_ID") "cart" }}', Provider: "nomad", names: ["front"] },
    { text: '{{ nomadService 1 $id "cart" }}', Provider: "nomad", names: ["front"] },
    { text: '{{ nomadService "cart" }}', Provider: "nomad", job: { Namespace: "shop" }, names: [] },
    { text: '{{ nomadService "cart" }}', names: [] },
    { text: '{{ service "cart.web" }} service "cart" {{/* service "cart" */}} {{ service "cart-2" }}', names: [] },
    { template: { ChangeMode: "signal" }, names: [] },
    { template: { Once: true }, names: [] },
    { task: { Lifecycle: { Hook: "prestart" } }, names: [] },
    { group: { Count: 0 }, names: [] },
    { group: ACCEPTS, names: [] },
    { job: ACCEPTS, names: [] },
    { job: ACCEPTS, group: { Meta: { ibrl_may_restart: "false" } }, names: ["front"] },
    { job: { Stop: true }, names: [] },
    { job: launched(0), names: [] },
    { job: launched(2), names: ["front"] },
  ])("names $names for the template $text (case %#)", async ({ job, Provider, names, ...parts }) => {
    const { reasons } = cluster([jobOf("front", [listingGroup(parts)], job)], { ...(Provider && { Provider }) });
    expect(await reasons()).toEqual(
      names.map((name) => expect.stringMatching(`restart the job ${name}, .*change_mode = "signal"`)),
    );
  });

  test("names other jobs and the job's own other groups in one reason", async () => {
    const others = ["mail", "front"].map((id) => jobOf(id, [listingGroup()]));
    expect(await cluster(others, { ownGroups: [listingGroup()] }).reasons()).toEqual([
      expect.stringContaining("would restart the jobs front and mail, and the group edge, because"),
    ]);
    expect(await cluster([], { ownGroups: [listingGroup({ group: ACCEPTS })] }).reasons()).toEqual([]);
  });

  test("asks Nomad nothing about a group without services", async () => {
    const { state, reasons } = cluster([], { ownGroups: [listingGroup()] });
    expect(await reasons("edge")).toEqual([]);
    expect(state.paths).toEqual([]);
  });

  test("shares one list, and reads a job again only after it has changed", async () => {
    const others = [jobOf("front", [listingGroup()])];
    const { state, reasons } = cluster(others);
    await Promise.all([reasons(), reasons()]);
    state.nowMs += 9_000;
    expect(await reasons()).toHaveLength(1);
    expect(state.paths.splice(0)).toEqual(["/v1/jobs", "/v1/job/cart", "/v1/job/front"]);
    others[0] = jobOf("front", [listingGroup({ group: ACCEPTS })], { JobModifyIndex: 8 });
    state.nowMs += 1_000;
    expect(await reasons()).toEqual([]);
    expect(state.paths).toEqual(["/v1/jobs", "/v1/job/front"]);
  });

  test("skips a job that it may not read, but does not take an outage for an answer", async () => {
    const { state, reasons } = cluster(["front", "mail"].map((id) => jobOf(id, [listingGroup()])));
    state.errors.set("/v1/job/front", "no-leader");
    await expect(reasons()).rejects.toMatchObject({ code: "no-leader" });
    state.errors.set("/v1/job/front", "permission");
    expect(await reasons()).toEqual([expect.stringContaining("the job mail,")]);
  });
});
