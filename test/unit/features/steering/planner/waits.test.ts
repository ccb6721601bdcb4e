/** Tests in virtual time, with the real keeper and mover, what a node's reboot does to the wait of a single allocation. */
import { generateCluster } from "../../../../harness/generated-clusters/generate.js";
import { startMover } from "../../../../harness/generated-clusters/mover.js";
import { RunningCluster } from "../../../../harness/generated-clusters/running-cluster.js";
import { type Job, Scheduler } from "../../../../harness/generated-clusters/scheduler.js";
import { seededRandom } from "../../../../harness/seeded-random.js";

const MINUTE_MS = 60_000;
const JOB: Job = { id: "single", count: 1, size: 2, isRanked: true, datacenter: "*" };
const TRAITS = { hasEqualZones: true, isFar: true, hasLossyNode: false, policy: "near-db", tariff: "none" } as const;

interface Reboot {
  size: number;
  zoneCount: number;
  node: number;
  downSeconds: number;
}

/**
 * The nodes take turns in the zones. The allocation is on node 0, and the database fails over from there to node 1. The reboot
 * begins four minutes later. Returns the minutes from the failover to the allocation's move.
 */
async function minutesToFollow({ size, zoneCount, node, downSeconds }: Reboot): Promise<number> {
  const cluster = { ...generateCluster(1, { ...TRAITS, size, zoneCount }), jobs: [JOB] };
  const running = new RunningCluster(cluster);
  const { time } = running;
  running.moveDatabase(0);
  const scheduler = new Scheduler(cluster, await running.nextEpoch(), seededRandom(1));
  scheduler.assign(JOB, 0, 0);
  const mover = startMover(running, scheduler, { healthyAfterMs: 0, smallGroupsFollow: true });
  const failoverMs = time.monoMs();
  running.moveDatabase(1);
  await time.pass(4 * MINUTE_MS);
  running.change(node, { isDown: true, runsDatabase: false });
  await time.pass(downSeconds * 1_000);
  running.change(node, { isDown: false, runsDatabase: node === 1 });
  await time.pass(4 * MINUTE_MS);
  const stops = await mover.end();
  expect(stops.map(({ to = 0 }) => to % zoneCount)).toEqual([1]);
  return ((stops[0]?.healthyAtMs ?? 0) - failoverMs) / MINUTE_MS;
}

describe("Waits while a node reboots", () => {
  // If only one node is best, the allocation's node gets rank 2 instead of 3, and then 3 again.
  test.each<{ title: string; reboot: Reboot; min: number; max: number }>([
    {
      title: "an unrelated node costs no time",
      reboot: { size: 4, zoneCount: 2, node: 2, downSeconds: 100 },
      min: 5,
      max: 6,
    },
    {
      title: "the database's node pauses the wait",
      reboot: { size: 4, zoneCount: 2, node: 1, downSeconds: 100 },
      min: 6.5,
      max: 8,
    },
    {
      title: "one of two best nodes pauses the wait",
      reboot: { size: 4, zoneCount: 2, node: 3, downSeconds: 30 },
      min: 5.5,
      max: 6.5,
    },
    {
      title: "one that outlasts the hold-down does so too",
      reboot: { size: 6, zoneCount: 3, node: 4, downSeconds: 100 },
      min: 6.5,
      max: 8,
    },
  ])(
    "$title",
    async ({ reboot, min, max }) => {
      const minutes = await minutesToFollow(reboot);
      expect(minutes).toBeGreaterThan(min);
      expect(minutes).toBeLessThan(max);
    },
    60_000,
  );
});
