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
function cluster(
  others: ReturnType<typeof jobOf>[],
  { Provider = "consul", Name = "${NOMAD_JOB_NAME}", ownGroups = [] as object[] } = {},
) {
  const web = { Name: "web", Count: 3, Meta: { tier: "gold" }, Services: [{ Name, Provider, Tags: ["v1.2"] }] };
  const cart = jobOf("cart", [web, ...ownGroups], { Meta: { tier: "basic", "cost-center": "sales" } });
  const state = {
    nowMs: 0,
    skipped: [] as string[],
    paths: [] as string[],
    errors: new Map<string, NomadError["code"]>(),
  };
  const nomad = steeringCalls(async ({ path }, decode) => {
    state.paths.push(path);
    const code = state.errors.get(path);
    if (code !== undefined) throw new NomadError(code, "job", code);
    const jobs = [cart, ...others];
    const versioned = jobs.find(({ ID }) => path === `/v1/job/${encodeURIComponent(ID)}/versions`);
    if (versioned) return decode({ Versions: [versioned, jobOf(versioned.ID, [])] });
    return decode(path === "/v1/jobs" ? jobs : jobs.find(({ ID }) => path === `/v1/job/${ID}`));
  });
  const dependents = new DependentJobs({
    nomad,
    clock: { monoMs: () => state.nowMs },
    onSkipped: ({ jobId }) => state.skipped.push(jobId),
  });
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
    { text: "{{ range services }}{{ range service .Name }}{{ .Port }}{{ end }}{{ end }}", names: ["front"] },
    { text: '{{range $one := services "@dc1"}}{{ $one.Name | connect }}{{end}}', names: ["front"] },
    { text: '{{ range services }}{{ service (printf "%s|any" .Name) }}{{ end }}', names: ["front"] },
    { text: "{{ range nomadServices }}{{ nomadService 1 $id .Name }}{{ end }}", Provider: "nomad", names: ["front"] },
    { text: "{{ range nomadServices }}{{ nomadService .Name }}{{ end }}", names: [] },
    { text: '{{ range $service := services }}{{ $service.Name }}{{ key "a service" }}{{ service "mail" }}', names: [] },
    { text: '{{ service "V1.2.Cart" }}', names: ["front"] },
    { text: '{{ service (printf "ca%s" .Key) }}', names: ["front"] },
    { text: '{{ service (printf "mail-%s" .Key) }}', names: [] },
    { text: '{{ service (env "UP") }}', task: { Env: { UP: "cart" } }, names: ["front"] },
    { text: '{{ service (env "UP") }}', task: { Env: { UP: "mail-${node.datacenter}" } }, names: [] },
    {
      text: '{{ service (env "UP") }}',
      job: { Meta: { up: "mail" } },
      task: { Env: { UP: "${NOMAD_META_up}" } },
      names: [],
    },
    { template: { ChangeMode: "signal" }, names: [] },
    { template: { ChangeMode: "signal", ChangeSignal: "SIGHUP" }, names: [] },
    { template: { ChangeMode: "signal", ChangeSignal: "SIGUSR2" }, names: [] },
    { template: { ChangeMode: "signal", ChangeSignal: "SIGINT" }, names: ["front"] },
    { template: { ChangeMode: "signal", ChangeSignal: "sigterm" }, names: ["front"] },
    { template: { ChangeMode: "signal", ChangeSignal: "SIGQUIT" }, names: ["front"] },
    { template: { ChangeMode: "signal", ChangeSignal: "SIGKILL" }, names: ["front"] },
    { template: { ChangeMode: "noop", ChangeSignal: "SIGINT" }, names: [] },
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

  test.each([
    { Name: "${NOMAD_NAMESPACE}-${NOMAD_JOB_ID}", filledIn: "default-cart" },
    { Name: "${NOMAD_GROUP_NAME}-${NOMAD_META_tier}", filledIn: "web-gold" },
    { Name: "${NOMAD_META_COST_CENTER}-api", filledIn: "sales-api" },
  ])("knows the service $Name as $filledIn", async ({ Name, filledIn }) => {
    const front = jobOf("front", [listingGroup({ text: `{{ service "${filledIn}" }}` })]);
    expect(await cluster([front], { Name }).reasons()).toEqual([expect.stringContaining(`service "${filledIn}"`)]);
  });

  test.each([
    { call: 'service "cart-0"', count: 1 },
    { call: 'service (printf "%s-0" .Key)', count: 1 },
    { call: 'service (printf "mail-%s" .Key)', count: 0 },
  ])("finds $count reasons in $call for a service with a name that differs by client", async ({ call, count }) => {
    const front = jobOf("front", [listingGroup({ text: `{{ ${call} }}` })]);
    expect(await cluster([front], { Name: "cart-${meta.rack}" }).reasons()).toHaveLength(count);
  });

  test("names the jobs whose lookup is unknown last, in a reason of their own", async () => {
    const routes = listingGroup({ text: '{{ range ls "services" }}{{ service .Key }}{{ end }}' });
    const others = [jobOf("router", [routes]), jobOf("front", [listingGroup()]), jobOf("lax", [routes], ACCEPTS)];
    expect(await cluster(others).reasons()).toEqual([
      expect.stringContaining("would restart the job front, because"),
      expect.stringMatching(/might restart the job router, because .* Only urgent moves go ahead/),
    ]);
  });

  test("counts an unknown lookup in the moving group itself", async () => {
    const own = listingGroup({ text: '{{ service (key "peers") }}', group: { Count: 2, Services: [{ Name: "e" }] } });
    expect(await cluster([], { ownGroups: [own] }).reasons("edge")).toEqual([
      expect.stringContaining("might restart the group edge,"),
    ]);
  });

  test.each(["ops/plan", "ops/summary"])("reads the job %s, whose path is that of another endpoint", async (id) => {
    expect(await cluster([jobOf(id, [listingGroup()])]).reasons()).toEqual([expect.stringContaining(`job ${id},`)]);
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

  test.each(["permission", "rejected", "too-large"] as const)(
    "skips a job after the error %s and names it once, but not in an outage",
    async (code) => {
      const { state, reasons } = cluster(["front", "mail"].map((id) => jobOf(id, [listingGroup()])));
      state.errors.set("/v1/job/front", "no-leader");
      await expect(reasons()).rejects.toMatchObject({ code: "no-leader" });
      state.errors.set("/v1/job/front", code);
      expect(await reasons()).toEqual([expect.stringContaining("the job mail,")]);
      state.nowMs += 10_000;
      await reasons();
      expect(state.skipped).toEqual(["front"]);
    },
  );
});
