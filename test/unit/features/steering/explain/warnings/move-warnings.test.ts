import {
  callerWarning,
  earlyEndWarnings,
} from "../../../../../../src/features/steering/explain/warnings/move-warnings.js";
import { LEVEL } from "../../../../../../src/features/steering/health/health.js";
import { EligibilityModel } from "../../../../../harness/eligibility-model.js";

const DELAY = { ShutdownDelay: 10e9 };
const Checks = [{ Name: "ready" }];
const SERVICE = { Services: [{ Name: "api", Checks }] };
const main = (fields: object = {}) => ({ Name: "main", ...fields });

async function warningsFor(group: object, onNodes = [1, 2, 3]): Promise<string[]> {
  const model = new EligibilityModel(3);
  model.addJobOnNodes("api", onNodes, { group });
  return earlyEndWarnings(await model.nomad().job({ namespace: "default", jobId: "api" }), "web");
}

describe("earlyEndWarnings", () => {
  const proxy = { Name: "proxy", Lifecycle: { Hook: "prestart", Sidecar: true } };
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
    expect(await warningsFor({ Tasks }, [1])).toEqual([]);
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

  test("names a primary before a failover", () => {
    const members = [["replica"], ["leader"]].map((tags, i) => ({
      allocationId: `queue-${i}`,
      node: "node-1",
      problem: undefined,
      instances: [{ key: "queue", service: "queue", level: passing, tags }],
    }));
    expect(callerWarning(members)).toMatch(/would stay behind.* "queue" has the tag "leader"/);
  });
});
