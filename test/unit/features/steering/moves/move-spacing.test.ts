/** Tests in virtual time how another job's template holds back the moves that are not urgent. */
import { rankAffinities } from "../../../../../src/features/steering/ranks/blocks.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";

const ALL_SERVICES = "{{ range services }}{{ range service .Name }}{{ .Port }}{{ end }}{{ end }}";
const FROM_KV = '{{ range service (key "upstream") }}{{ .Port }}{{ end }}';
const JOBS = ["a", "b", "c"];

/** Three jobs each have an allocation to move, beside a proxy with this template. */
function cluster(template: object, { isUrgent = false, ShutdownDelay = 0 } = {}) {
  const model = new EligibilityModel(4);
  model.marks.isAllowed = true;
  model.ranks = isUrgent ? [1, 1, 1, 4] : undefined;
  const Services = [{ Name: "web", Checks: [{ Name: "http" }] }];
  const group = { Services, ShutdownDelay, Tasks: [{ Name: "main" }] };
  const motive = isUrgent
    ? { followsRanks: true, rebalance: "false", group: { ...group, Affinities: rankAffinities("near") } }
    : { rebalance: "true", group };
  for (const id of JOBS)
    model.addJobOnNodes(id, isUrgent ? [1, 2, 4] : [1, 1], { hasMeta: false, replacesOnNode: 3, ...motive });
  model.addJobOnNodes("proxy", [2], { hasMeta: false, group: { Tasks: [{ Name: "main", Templates: [template] }] } });
  model.startFollowingLeader();
  return model;
}

/** Returns the seconds between the beginnings of the moves, which are their marks or else their stops. */
async function gapsIn(model: EligibilityModel): Promise<number[]> {
  const stops = () => model.calls.filter((call) => call.startsWith("stop")).length;
  const begunAt: number[] = [];
  for (let second = 0; second < 600 && stops() < JOBS.length; second++) {
    await model.passSeconds(1);
    while (begunAt.length < Math.max(model.marks.added.length, stops())) begunAt.push(second);
    for (const job of model.jobs.values()) for (const one of job.allocations) one.isHealthy = true;
  }
  expect([begunAt.length, stops()]).toEqual([JOBS.length, JOBS.length]);
  return begunAt.slice(1).map((second, i) => second - begunAt[i]!);
}

describe("MoveSpacing", () => {
  test.each([
    { ChangeMode: "signal", ShutdownDelay: 0 },
    { ChangeMode: "noop", ShutdownDelay: 20e9 },
  ])("keeps optional moves 30 s apart beside a template over all services with $ChangeMode", async (given) => {
    const gaps = await gapsIn(cluster({ EmbeddedTmpl: ALL_SERVICES, ChangeMode: given.ChangeMode }, given));
    expect(Math.min(...gaps)).toBeGreaterThanOrEqual(30);
    expect(Math.max(...gaps)).toBeLessThanOrEqual(60);
  });

  test.each([
    { title: "the template is for one service", text: '{{ service "web" }}', isUrgent: false },
    { title: "the moves are urgent", text: ALL_SERVICES, isUrgent: true },
  ])("does not wait if $title", async ({ text, isUrgent }) => {
    const gaps = await gapsIn(cluster({ EmbeddedTmpl: text, ChangeMode: "signal" }, { isUrgent }));
    expect(Math.min(...gaps)).toBeLessThan(30);
  });
});

describe("a restarting template with an unknown name", () => {
  const template = { EmbeddedTmpl: FROM_KV, ChangeMode: "restart" };

  test("holds back optional moves", async () => {
    const model = cluster(template);
    await model.passSeconds(600);
    expect([new Set(await model.stayCodes()), model.calls]).toEqual([new Set(["unknown-lookup"]), []]);
  });

  test("lets urgent moves go ahead", async () => {
    expect(await gapsIn(cluster(template, { isUrgent: true }))).toHaveLength(JOBS.length - 1);
  });
});
