/**
 * Tests on real Nomad which copies the leader stops, and what `cluster explain` says. Each zone is a Nomad datacenter
 * with a tariff of the manual, and the internet is cheaper in zone b. The tests build on each other.
 */
import { setTimeout as sleep } from "node:timers/promises";
import type { JobExplanation } from "../../src/features/steering/explain/job-explanation.js";
import { eventually, failureDiagnostics } from "../harness/cluster.js";
import { whyNoLab } from "../harness/lab.js";
import { scenario } from "../harness/scenario.js";
import { FOLLOW_ANYWHERE, PATIENTLY, taskBlock, ZonedLab } from "../harness/zoned-lab.js";

const STEP_MS = 600_000;
const { independentCase } = scenario(whyNoLab, STEP_MS);

const POLICY = "cost-optimized";
const FOLLOW = 'meta { ibrl_follow_ranks = "true" }';
/** The leader does not evaluate this operator, so only its misses show that Nomad prefers zone a. */
const PREFER_A = 'affinity {\nattribute = "${node.datacenter}"\noperator = "regexp"\nvalue = "^a"\nweight = 100\n}\n';
const ZONE_LIMIT = 'constraint {\ndistinct_property = "${node.datacenter}"\nvalue = "2"\n}';
let zoned: ZonedLab;
let blocks: string;

async function run(name: string, count: number, inJob: string, inGroup = "", version = 0): Promise<void> {
  const quick = 'update {\nmin_healthy_time = "1s"\n}\nmigrate { min_healthy_time = "1s" }';
  const task = taskBlock(["/bin/sleep", `${9_000 + version}`], { cpu: 30 });
  await zoned.runJob(name, `${inJob}\n${blocks}\ngroup "web" {\ncount = ${count}\n${quick}\n${inGroup}\n${task}\n}`);
  await zoned.healthy(name, count);
}

const hostsOf = async (job: string) => (await zoned.live(job)).map(({ NodeName }) => NodeName).sort();
const zonesOf = async (job: string) => (await hostsOf(job)).map((name) => zoned.zoneOf(name)).join("");
const stopsOf = async (job: string) =>
  (await zoned.ledger()).actions.filter(({ reason }) => reason.includes(`job ${job},`)).length;
const explain = async (job: string) => (await zoned.host("host-2").run("cluster", "explain", job)).stdout;

/** Waits until the leader gives this reason for a copy of the job. */
function staysBecause(job: string, reason: string): Promise<void> {
  return eventually(async () => {
    const ids = (await zoned.live(job)).map(({ ID }) => ID);
    const stays = (await zoned.ledger()).following?.stays.filter(({ allocationId }) => ids.includes(allocationId));
    expect(JSON.stringify(stays)).toContain(reason);
  }, PATIENTLY);
}

beforeAll(async () => {
  zoned = await ZonedLab.start(2, 1, "10s", { hasDatacenters: true });
  failureDiagnostics.add(async () => JSON.stringify(await zoned.ledger().catch(String)));
  await zoned.fill(({ name }) => (zoned.zoneOf(name) === "b" ? 0.9999 : 0.01));
  await zoned.ranksFavour(POLICY, "b");
  blocks = (await zoned.leader.run("policy", "render", POLICY, "--no-spread")).stdout;
  await run("local", 3, FOLLOW);
  await run("crossing", 3, FOLLOW_ANYWHERE);
  await run("bound", 3, `datacenters = ["a"]\n${FOLLOW_ANYWHERE}`);
  await run("spread", 4, FOLLOW_ANYWHERE, 'spread {\nattribute = "${node.datacenter}"\nweight = 100\n}');
  await run("stubborn", 3, FOLLOW_ANYWHERE, PREFER_A.repeat(20));
  await zoned.fill(() => 0.01);
}, STEP_MS);
afterAll(() => zoned?.lab.end(), 120_000);

describe("following jobs", () => {
  independentCase("cross datacenters only with the second key, and only as far as their spread allows", async () => {
    await eventually(async () => expect(await zonesOf("crossing")).toBe("bbb"), PATIENTLY);
    await staysBecause("spread", "against the job's spread");
    expect([await zonesOf("spread"), await stopsOf("spread")]).toEqual(["aabb", 2]);
    expect([await zonesOf("local"), await stopsOf("local"), await stopsOf("bound")]).toEqual(["aaa", 0, 0]);
  });

  independentCase("are explained", async () => {
    expect(await explain("local")).toMatch(
      /0 of 3 allocations.*ibrl_cross_datacenters.*price \$0\.11\d+\/GB instead of \$0\.08/s,
    );
    expect(await explain("bound")).toMatch(/ruled out by the job's datacenters.*--among node.datacenter=a/s);
    expect(await explain("spread")).toContain("own spread on ${node.datacenter} competes");
    expect(await explain("stubborn")).toContain("own affinity on ${node.datacenter} competes");
    expect(await explain("crossing")).not.toMatch(/tie|competes|ibrl_cross/);
  });

  independentCase("do not follow with a driver's writable mount", async () => {
    const group = (name: string, config: string, meta = "") =>
      `group "${name}" {\ncount = 3\n${meta}\ntask "main" {\ndriver = "docker"\nconfig {\nimage = "none"\n${config}\n}\n}\n}`;
    const groups = [
      group("bind", 'volumes = ["/srv/data:/data"]'),
      group("named", 'mount {\nsource = "data"\ntarget = "/data"\n}'),
      group(
        "config",
        'volumes = ["local/app.conf:/etc/app.conf"]\nmount {\nsource = "a"\ntarget = "/a"\nreadonly = true\n}',
      ),
      group("accepted", 'volumes = ["/srv/data:/data"]', 'meta { ibrl_leave_data = "true" }'),
    ];
    await zoned.runJob("mounts", ['datacenters = ["nowhere"]', FOLLOW, blocks, ...groups].join("\n"));
    const explained = await zoned.leader.json<JobExplanation>("cluster", "explain", "mounts");
    expect(explained.groups.map(({ follows }) => follows)).toEqual([false, false, true, true]);
  });

  independentCase("lose no copy to their distinct_property in any version", async () => {
    for (const version of [0, 1]) {
      await run("limited", 3, FOLLOW_ANYWHERE, ZONE_LIMIT, version);
      await staysBecause("limited", "against the job's distinct_property");
    }
    await sleep(35_000);
    expect([await zonesOf("limited"), await stopsOf("limited")]).toEqual(["abb", 0]);
  });

  independentCase("give up after three misses", async () => {
    await staysBecause("stubborn", "3 moves did not reach a better node");
    expect([await zonesOf("stubborn"), await stopsOf("stubborn")]).toEqual(["aaa", 3]);
  });

  independentCase("leave a faulty node, also within a zone that the job's distinct_property fills", async () => {
    await run("full", 4, `${FOLLOW}\n${ZONE_LIMIT}`);
    const lossy = zoned.host((await hostsOf("full")).at(-1) ?? "");
    await lossy.lose(0.12);
    await eventually(async () => expect(await explain("full")).toContain("loses packets"), {
      ...PATIENTLY,
      everyMs: 10_000,
    });
    await eventually(async () => {
      expect(await hostsOf("full")).not.toContain(lossy.name);
      expect(await zonesOf("full")).toBe("aabb");
    }, PATIENTLY);
  });
});
