import { portCalls } from "../../../../src/agents/nomad/admin/ports.js";
import { SKIPPING_LOOP } from "../../../../src/cli/install/views/templates.js";
import { planned } from "../../../harness/install-plans.js";

const EACH = "{{ range service .Name }}{{ .Port }}{{ end }}";
const ALL = { EmbeddedTmpl: `{{ range services }}${EACH}{{ end }}`, ChangeMode: "signal" };
const FROM_KV = { EmbeddedTmpl: '{{ service (key "upstream") }}', ChangeMode: "restart" };
const FROM_FILE = { SourcePath: "local/in.tpl", ChangeMode: "restart" };
const SELECTION = { rebalance: "default" };

/** Returns the plan's section on templates, for a cluster with the job edge/proxy. */
async function sectionFor(template: object, set = {}, fields = {}) {
  const TaskGroups = [{ Name: "main", Count: 1, Tasks: [{ Templates: [template] }] }];
  const job = { ID: "proxy", Namespace: "edge", TaskGroups, ...fields };
  const nomad = portCalls(async ({ path }, decode) => decode(path === "/v1/jobs" ? [job] : job));
  const { text } = planned({ registeredJobs: await nomad.registeredJobs() }, { set });
  return / Templates (.*) Access /.exec(text)?.[1];
}

describe("planText about templates", () => {
  test("a plain install names a job with a template over all services, and shows how to skip the sidecars", async () => {
    const section = await sectionFor(ALL);
    expect(section).toContain("the job edge/proxy looks up all services");
    expect(section).toContain('`{{ range services }}{{ if ne .Name "ibrl-beacon" }}`');
  });

  test.each([
    { template: FROM_KV, says: /the job edge\/proxy restarts .* only urgent moves/ },
    { template: FROM_FILE, says: /the job edge\/proxy comes from a file/ },
  ])("names a job with $template only if a move could restart it against its will", async ({ template, says }) => {
    expect(await sectionFor(template, SELECTION)).toMatch(says);
    expect(await sectionFor(template)).toBeUndefined();
    expect(await sectionFor({ ...template, ChangeMode: "signal" }, SELECTION)).toBeUndefined();
    expect(await sectionFor(template, SELECTION, { Meta: { ibrl_may_restart: "true" } })).toBeUndefined();
  });

  test.each([
    { title: "follows the advice", EmbeddedTmpl: `${SKIPPING_LOOP}${EACH}{{ end }}{{ end }}` },
    { title: "asks for a tag", EmbeddedTmpl: '{{ range services }}{{ service (print "http." .Name) }}{{ end }}' },
    { title: "is for Nomad's registry", EmbeddedTmpl: "{{ range nomadServices }}{{ nomadService .Name }}{{ end }}" },
    { title: "belongs to a stopped job", EmbeddedTmpl: ALL.EmbeddedTmpl, fields: { Stop: true } },
  ])("says nothing of a template that $title", async ({ EmbeddedTmpl, fields }) => {
    expect(await sectionFor({ ...ALL, EmbeddedTmpl }, SELECTION, fields)).toBeUndefined();
  });
});
