import { servicesThatRestart } from "../../../../../src/agents/nomad/calls/service-uses.js";
import {
  callerWarning,
  type DependentJob,
  moveWarnings,
} from "../../../../../src/features/steering/explain/move-warnings.js";
import { LEVEL } from "../../../../../src/features/steering/health/health.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";

const DELAY = { ShutdownDelay: 10e9 };
const Checks = [{ Name: "ready" }];
const SERVICE = { Services: [{ Name: "api", Checks }] };
const main = (fields: object = {}) => ({ Name: "main", ...fields });

async function warningsFor(group: object, dependents: DependentJob[] = [], onNodes = [1, 2, 3]): Promise<string[]> {
  const model = new EligibilityModel(3);
  model.addJobOnNodes("api", onNodes, { followsRanks: true, fields: { Name: "api" }, group });
  return moveWarnings(await model.nomad().job({ namespace: "default", jobId: "api" }), "web", dependents);
}

function dependent(EmbeddedTmpl: string, { namespace = "default", template = {}, task = {} } = {}): DependentJob {
  const Templates = [{ EmbeddedTmpl, ChangeMode: "restart", ...template }];
  const services = servicesThatRestart({ TaskGroups: [{ Tasks: [{ Templates, ...task }] }] });
  return { namespace, jobId: "front", services };
}

describe("moveWarnings", () => {
  const proxy = { Name: "proxy", Lifecycle: { Hook: "prestart", Sidecar: true } };
  test.each([
    { group: { ...SERVICE, Tasks: [main()] }, places: ["the group"] },
    { group: { ...SERVICE, Tasks: [main(), { ...proxy, ...DELAY }] }, places: ["the group"] },
    { group: { ...DELAY, Tasks: [main(SERVICE)] }, places: ['the task "main"'] },
    { group: { ...SERVICE, ...DELAY, Tasks: [main()] }, places: [] },
    { group: { ...SERVICE, Tasks: [main(DELAY), proxy] }, places: [] },
    { group: { Tasks: [main({ ...SERVICE, ...DELAY })] }, places: [] },
    { group: { Tasks: [main()] }, places: [] },
  ])("asks for a shutdown_delay in $places (case %#), but never in a group of one", async ({ group, places }) => {
    expect(await warningsFor(group)).toEqual(places.map((place) => expect.stringContaining(`"10s" to ${place}`)));
    expect(await warningsFor(group, [], [1])).toEqual([]);
  });

  const nginx = { Name: "nginx", ...SERVICE, ShutdownDelay: 20e9 };
  test.each([
    { Tasks: [nginx, main()], fixes: ['add shutdown_delay = "20s" to the task "main"'] },
    { Tasks: [nginx, main(DELAY)], fixes: ['add shutdown_delay = "20s" to the task "main"'] },
    { Tasks: [nginx, main({ ShutdownDelay: 20e9 })], fixes: [] },
    { Tasks: [{ ...nginx, Leader: true }, main()], fixes: [] },
    { Tasks: [nginx, proxy], fixes: [] },
    { Tasks: [nginx, main({ ShutdownDelay: 20e9, Leader: true })], fixes: ["move that service into the group"] },
    { Tasks: [{ ...nginx, ...proxy }, main({ ShutdownDelay: 20e9 })], fixes: ["move that service into the group"] },
  ])("advises $fixes for an application behind a proxy task (case %#)", async ({ Tasks, fixes }) => {
    expect(await warningsFor({ Tasks })).toEqual(fixes.map((fix) => expect.stringContaining(fix)));
  });

  test("asks for a check, unless another service has one, or the group is single or has opted out", async () => {
    const group = { ...DELAY, Services: [{ Name: "metrics" }], Update: { MinHealthyTime: 180e9 } };
    expect(await warningsFor(group)).toEqual([expect.stringMatching(/only after 3 min.* Add a check/)]);
    expect(await warningsFor({ ...group, Tasks: [nginx] })).toEqual([]);
    expect(await warningsFor(group, [], [1])).toEqual([]);
    expect(await warningsFor({ ...group, Meta: { ibrl_follow_ranks: "false" } })).toEqual([]);
  });

  const LISTING = '{{ range service "api" }}{{ .Address }}{{ end }}';
  test.each([
    { text: LISTING, options: { namespace: "shop" }, names: ["shop/front"] },
    { text: '{{- range $i, $s := (service "v1.2.api@dc1~_agent|passing") -}}', names: ["front"] },
    { text: "{{ range connect `api` }}", names: ["front"] },
    { text: '[[ service "api" ]]', options: { template: { LeftDelim: "[[", RightDelim: "]]" } }, names: ["front"] },
    { text: '{{ nomadService 2 (env "NOMAD_ALLOC_ID") "api" }}', Provider: "nomad", names: ["front"] },
    { text: '{{ nomadService 1 $id "api" }}', Provider: "nomad", names: ["front"] },
    { text: '{{ nomadService "api" }}', Provider: "nomad", options: { namespace: "shop" }, names: [] },
    { text: '{{ nomadService "api" }}', names: [] },
    { text: '{{ service "api.web" }} service "api" {{/* service "api" */}} {{ service "api-2" }}', names: [] },
    { text: LISTING, options: { template: { ChangeMode: "signal" } }, names: [] },
    { text: LISTING, options: { template: { Once: true } }, names: [] },
    { text: LISTING, options: { task: { Lifecycle: { Hook: "prestart" } } }, names: [] },
  ])("names $names for the template $text (case %#)", async ({ text, Provider, options, names }) => {
    const group = { ...DELAY, Services: [{ Name: "${NOMAD_JOB_NAME}", Provider, Checks }] };
    expect(await warningsFor(group, [dependent(text, options)])).toEqual(
      names.map((name) => expect.stringMatching(`restarts the job ${name}, .*change_mode = "signal"`)),
    );
  });
});

describe("callerWarning", () => {
  const { passing, critical } = LEVEL;
  test.each([
    { levels: [critical, passing], warning: 'No other allocation on a good node serves "api"' },
    { levels: [critical, critical], warning: 'No allocation on a good node serves "api"' },
    { levels: [passing, passing, critical], warning: "would stay behind" },
    { levels: [passing, passing, passing, critical], warning: "Allocation api-3 on node-1" },
    { levels: [passing], warning: "nothing" },
  ])("levels $levels: $warning", ({ levels, warning }) => {
    const members = levels.map((level, i) => ({
      allocationId: `api-${i}`,
      node: "node-1",
      problem: undefined,
      instances: [{ key: "api", service: "api", level }],
    }));
    expect(callerWarning(members) ?? "nothing").toContain(warning);
  });
});
