import { NEVER_MARKED_SERVICES } from "../../../../src/agents/consul/marks.js";
import { LOSS_TEXT } from "../../../../src/agents/nomad/steering/selection.js";
import type { RankedGroup, RankedJob } from "../../../../src/features/steering/explain/ranked-job.js";
import { client, installed, onNomad, planned } from "../../../harness/install-plans.js";

const READ = ["list-jobs", "read-job"];
const PLAN_AND_STOP = [...READ, "plan-job", "alloc-lifecycle"];
const SUBMIT_AND_STOP = [...READ, "submit-job", "alloc-lifecycle"];
const OWN = { default: [...SUBMIT_AND_STOP, "read-logs"] };
const SHOP = { set: { rebalance: "shop" } };

/** Returns the capabilities of each namespace block in the controllers' Nomad policy. */
function grantsOf({ rights }: ReturnType<typeof planned>) {
  const rules = rights.nomad.find(({ role }) => role === "controller")?.rules ?? "";
  const blocks = [...rules.matchAll(/namespace "(.+)" \{ capabilities = (.+) \}/g)];
  return Object.fromEntries(blocks.map(([, name, capabilities = ""]) => [name, JSON.parse(capabilities)]));
}

describe("planInstall with --rebalance: Nomad's grants", () => {
  test.each([
    { rebalance: "shop/web", except: "", grants: { "*": READ, shop: PLAN_AND_STOP } },
    { rebalance: "team-*,default", except: "", grants: { "*": READ, "team-*": PLAN_AND_STOP } },
    { rebalance: "*", except: "shop/db", grants: { "*": PLAN_AND_STOP } },
    { rebalance: "*/web", except: "shop", grants: { "*": PLAN_AND_STOP, shop: READ } },
    { rebalance: "shop", except: "sh*", grants: { "*": READ } },
    { rebalance: "", except: "shop", grants: { "*": READ } },
  ])("for $rebalance except $except", ({ rebalance, except, grants }) => {
    const plan = planned({}, { set: { rebalance, "rebalance-except": except } });
    expect([grantsOf(plan), plan.refusals]).toEqual([{ ...grants, ...OWN }, ""]);
  });

  test("an exception takes nothing from --follow-namespace", () => {
    const set = { rebalance: "*", "rebalance-except": "shop" };
    expect(grantsOf(planned({}, { set, followNamespaces: ["shop"] }))["shop"]).toEqual(SUBMIT_AND_STOP);
  });

  test.each([
    { title: "the servers", cluster: onNomad("1.11.1") },
    {
      title: "one client",
      cluster: { clients: [client("a"), client("old", { version: "1.11.1", hasExecDriver: false })] },
    },
  ])("a plan needs submit-job if $title cannot grant plan-job, and the text says so", ({ cluster }) => {
    const plan = planned(cluster, SHOP);
    expect(grantsOf(plan)["shop"]).toEqual(SUBMIT_AND_STOP);
    expect(plan.text).toContain("any allocation in shop. They can also run or stop any job there");
  });

  test("names only those namespaces with keyed jobs that the grants leave out", () => {
    const cluster = { namespaces: ["team-a", "team-b", "shop"], movingNamespaces: ["shop", "team-a", "team-b"] };
    const { unservedNamespaces } = planned(cluster, { set: { rebalance: "team-*", "rebalance-except": "team-b" } });
    expect(unservedNamespaces).toEqual(["shop", "team-b"]);
  });
});

describe("planInstall with --rebalance: Consul's token", () => {
  const serviceWriters = ({ rights }: ReturnType<typeof planned>) =>
    rights.consul.filter(({ rules }) => rules.includes('service_prefix "" { policy = "write" }'));

  test("may write services only in its own datacenter, and never those that the cluster depends on", () => {
    const plan = planned({}, SHOP);
    const [policy, ...others] = serviceWriters(plan);
    expect([policy, others]).toMatchObject([{ role: "controller", onlyIn: "lis" }, []]);
    for (const name of NEVER_MARKED_SERVICES) expect(policy?.rules).toContain(`service "${name}" { policy = "read" }`);
    expect(plan.text).toContain("can impersonate or redirect any service");
  });

  test.each([
    { title: "a default install", plan: () => planned() },
    { title: "--follow-namespace", plan: () => planned({}, { followNamespaces: ["shop"] }) },
    { title: "an exception alone", plan: () => planned({}, { set: { "rebalance-except": "shop" } }) },
    { title: "an emptied --rebalance", plan: () => planned(installed({}, SHOP), { set: { rebalance: "" } }) },
    { title: "a later --no-placement", plan: () => planned(installed({}, SHOP), { hasPlacement: false }) },
  ])("may write no service after $title", ({ plan }) => {
    expect([serviceWriters(plan()), plan().refusals]).toEqual([[], ""]);
  });
});

describe("planInstall with --rebalance: the setting", () => {
  test("is stored, and changes only the controllers' job", () => {
    const cluster = installed({}, SHOP);
    const [repeated, changed] = [planned(cluster), planned(cluster, { set: { rebalance: "*" } })];
    expect(repeated.selection.include).toEqual(["shop"]);
    expect(changed.jobs.sidecar).toEqual(repeated.jobs.sidecar);
    expect(changed.tasks.controller.settings["IBRL_REBALANCE"]).toBe("*");
  });

  test.each(["rebalance", "rebalance-except"])("--%s refuses a job's name in place of a namespace", (flag) => {
    expect(planned({}, { set: { [flag]: "postgres" } }).refusals).toBe(
      `--${flag}: The Nomad namespace postgres does not exist. To name a job, write NAMESPACE/JOB.`,
    );
  });

  test("a namespace that was deleted after its selection blocks no update", () => {
    expect(planned({ ...installed({}, SHOP), namespaces: ["default"] }).refusals).toBe("");
  });

  test("is refused without controllers", () => {
    expect(planned({}, { ...SHOP, hasPlacement: false }).refusals).toContain("--rebalance needs the controllers");
  });

  test.each([
    ["rebalance", "shop,${TEAM}"],
    ["rebalance-except", "shop/db,shop/${JOB}"],
    ["rebalance-except", "shop/${JOB:-db}"],
  ])("--%s refuses the variable in %s", (flag, value) => {
    expect(() => planned({}, { set: { [flag]: value } })).toThrow("has a variable that was not expanded");
  });

  test("another list is checked apart from its entries with a variable", () => {
    expect(planned({}, { set: { capability: "${meta.kind},gpu" } }).parsed.capabilities).toEqual(["gpu"]);
    expect(() => planned({}, { set: { capability: "${meta.kind},g p u" } })).toThrow("--capability");
  });

  test("refuses an entry that could break out of the ACL policy", () => {
    expect(() => planned({}, { set: { rebalance: 'shop" {' } })).toThrow("is not NAMESPACE or NAMESPACE/JOB");
  });
});

describe("planText with --rebalance", () => {
  const UNEVEN = { from: { clientId: "a", count: 2 }, to: { clientId: "b", count: 0 } };
  const OFF =
    "Eligibility is off, so selected jobs stay on a faulty node. To move them, add --set nomad-eligibility=on.";
  const TEMPLATE = { obstacleCode: "restarts-others", obstacle: "A move would restart the job proxy." };

  function serviceJob(name: string, rebalancing: Partial<RankedGroup["rebalancing"]>, count = 2): RankedJob {
    const [namespace, jobId] = name.split("/");
    const places = [
      { name: "zone-a", count },
      { name: "zone-b", count: 0 },
    ];
    return { namespace, jobId, groups: [{ name: "main", count, places, rebalancing }] } as unknown as RankedJob;
  }

  function sectionFor(set: Record<string, string>, ...jobs: RankedJob[]) {
    const { text } = planned({}, { set, details: { rebalancing: { jobs, warnings: [] } } });
    return / Rebalance (.*) Access /.exec(text)?.[1];
  }

  test("counts the selected jobs, and names the groups that would move and what keeps the others in place", () => {
    const section = sectionFor(
      SHOP.set,
      serviceJob("shop/web", { mode: "true", uneven: UNEVEN }),
      serviceJob("shop/even", { mode: "true" }),
      serviceJob("shop/trial", { mode: "dry-run", uneven: UNEVEN }),
      serviceJob("shop/cart", { mode: "true", uneven: UNEVEN, ...TEMPLATE }),
      serviceJob("shop/db", { mode: "true", uneven: UNEVEN, obstacleCode: "sticky-disk", obstacle: "It has data." }),
      serviceJob("shop/dns", { uneven: UNEVEN, skipped: { code: "static-port", text: "" } }),
      serviceJob("shop/cron", { skipped: { code: "no-check", text: "" } }, 1),
      serviceJob("default/keyed", { mode: "true", uneven: UNEVEN }),
    );
    expect(section).toBe(
      `5 jobs are selected. No job is changed. ${LOSS_TEXT} ${OFF} ` +
        "These uneven groups would move: shop/web (zone-a 2, zone-b 0). " +
        "Not selected (static port): shop/dns. A namespace or a wildcard selects only what looks like a stateless web service. " +
        "If a job tolerates a move anyway, add its exact name to --rebalance, such as shop/dns. " +
        "After the install, `hypercore cluster explain JOB` has the details. Cannot move (sticky disk): shop/db. " +
        "shop/cart cannot move. A move would restart the job proxy.",
    );
  });

  test.each([
    ["on", "Eligibility is on, so selected jobs also leave a node"],
    ["dry-run", "IBRL only records which selected jobs would leave"],
  ])("says what nomad-eligibility=%s means for the selected jobs", (mode, words) => {
    expect(sectionFor({ ...SHOP.set, "nomad-eligibility": mode }, serviceJob("shop/web", { mode: "true" }))).toContain(
      words,
    );
  });

  test("names an entry that matches no job, because a mistyped exception protects nothing", () => {
    const set = { rebalance: "shop", "rebalance-except": "shop/postgers" };
    expect(sectionFor(set, serviceJob("shop/postgres", { mode: "true" }))).toBe(
      `1 job is selected. No job is changed. ${LOSS_TEXT} ${OFF} No group would move now. No service job matches shop/postgers.`,
    );
  });
});
