/**
 * Hands the ranks to a leader of release 0.6 and back, in two zones that are Nomad datacenters. That release ranks each
 * datacenter by itself. The tests continue from one another.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { rankBlocks } from "../../src/features/steering/ranks/blocks.js";
import { eventually, testRunFolder } from "../harness/cluster.js";
import { type Host, whyNoLab } from "../harness/lab.js";
import { builtRelease, RELEASE_0_6 } from "../harness/released.js";
import { scenario } from "../harness/scenario.js";
import { FOLLOW_ANYWHERE, onlyOn, PATIENTLY, taskBlock, type Zone, ZonedLab } from "../harness/zoned-lab.js";

const { step } = scenario(whyNoLab, 900_000);
const FOLLOW_AFTER = "20s";
/** The mover checks a job every 30 s, so it would have stopped a copy by then. */
const MOVER_MS = 70_000;
const COST = "cost-optimized";
const IDLE = taskBlock(["/bin/sleep", "3600"]);

const folder = testRunFolder();
let zoned: ZonedLab;
let copies: string[];

const old = () => zoned.host("host-2");
const copiesOf = async (job: string) => (await zoned.healthy(job, 3)).map(({ ID }) => ID).sort();
const zonesOf = async (job: string) =>
  (await zoned.healthy(job, 3)).map(({ NodeName }) => zoned.zoneOf(NodeName)).join("");
const allCopies = async () => [...(await copiesOf("api")), ...(await copiesOf("pasted"))];

async function moveDatabase(zone: Zone): Promise<void> {
  await zoned.runJob(
    "db",
    `${onlyOn(zoned.hostsIn(zone).slice(0, 1))}\ngroup "db" {\nservice { name = "db" }\n${IDLE}\n}`,
  );
  await zoned.ranksFavour("near-db", zone);
}

function runService(name: string, meta: string): Promise<void> {
  const group = `group "web" {\ncount = 3\nmigrate { min_healthy_time = "1s" }\n${IDLE}\n}`;
  return zoned.runJob(name, `${rankBlocks("near-db")}\n${meta}\nupdate { min_healthy_time = "1s" }\n${group}`);
}

async function handOver(from: Host, to: Host): Promise<void> {
  await from.sidecar.stop();
  await eventually(async () => (await to.sidecar.getText("/metrics")).includes("_placement_leader 1\n"), PATIENTLY);
  await from.sidecar.restart();
}

afterAll(async () => {
  await zoned?.lab.end();
  await folder.remove();
}, 120_000);

describe("ranks beside a placer of release 0.6", () => {
  step("only the job with the second key follows its database to another datacenter", async () => {
    const released = await builtRelease(folder, RELEASE_0_6);
    zoned = await ZonedLab.start(2, 30, FOLLOW_AFTER, { hasDatacenters: true });
    await moveDatabase("a");
    Object.assign(old(), { project: released, flags: zoned.leader.flags });
    await old().sidecar.restart();
    await runService("api", FOLLOW_ANYWHERE);
    await runService("pasted", 'meta { ibrl_follow_ranks = "true" }');
    expect([await zonesOf("api"), await zonesOf("pasted")]).toEqual(["aaa", "aaa"]);
    await moveDatabase("b");
    await eventually(async () => expect(await zonesOf("api")).toBe("bbb"), PATIENTLY);
    expect(await zoned.allocations("pasted")).toHaveLength(3);
    await zoned.ranksFavour(COST, "b");
    copies = await allCopies();
  });

  step("the old leader ranks each datacenter by itself, and stops no copy", async () => {
    await handOver(zoned.leader, old());
    await eventually(
      async () => expect([await zoned.ranks("near-db"), await zoned.ranks(COST)]).toEqual(["1111", "1111"]),
      PATIENTLY,
    );
    await sleep(MOVER_MS);
    expect(await allCopies()).toEqual(copies);
    expect(await zoned.leader.run("cluster", "explain", "api")).toMatchObject({ code: 0 });
  });

  step("the new leader restores its ranks, and stops no copy", async () => {
    await handOver(old(), zoned.leader);
    for (const policy of ["near-db", COST]) await zoned.ranksFavour(policy, "b");
    await sleep(MOVER_MS);
    expect(await allCopies()).toEqual(copies);
    expect(await old().run("cluster", "explain", "pasted")).toMatchObject({ code: 0 });
  });
});
