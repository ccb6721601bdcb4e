/** Compares the steps with what a simulated network did. The probes, the faults and their publishing are the real code. */
import { unresponsiveNodes } from "../../../../src/beacon/diagnosis/summary/unanswered.js";
import { measuredLinks } from "../../../../src/beacon/quality/links.js";
import { type CollectedStep, StepCollector } from "../../../../src/features/zone-history/collector.js";
import { measuredPeriodsOf, STEP_MS } from "../../../../src/features/zone-history/step.js";
import { sampled } from "../../../harness/sampling.js";
import { type Packet, SimulatedNetwork } from "../../../harness/simulated-network.js";

type Case = [seed: number, sinceS: number, untilS: number, size: number];

const WAIT_MS = 120_000;
const isBetweenZones = ({ from, to }: Packet): boolean => from % 2 !== to % 2;

/** Has the odd hosts in zone a and the even ones in zone b. Times count in seconds from the start of the second step. */
async function startNetwork(seed: number) {
  const network = new SimulatedNetwork(4, seed, { firstRotationMs: 6 * STEP_MS });
  network.hasExactWindows = true;
  for (const { number, stateFields } of network.hosts) stateFields.zone = number % 2 === 1 ? "a" : "b";
  const { time } = network;
  const zeroMs = time.nowMs() + STEP_MS;
  const steps: CollectedStep[] = [];
  const run = {
    network,
    collector: new StepCollector(1_000),
    isBlind: false,
    async until(seconds: number): Promise<void> {
      while (time.nowMs() < zeroMs + seconds * 1_000) {
        await time.pass(10_000);
        if (run.isBlind) continue;
        const [nodes, atMs] = [network.views(), time.nowMs()];
        const unresponsive = unresponsiveNodes(nodes, network.verdict());
        run.collector.add({ atMs, nodes, unresponsive, links: measuredLinks(nodes, atMs) });
        steps.push(...run.collector.close(atMs - WAIT_MS));
      }
    },
    /** Returns the step's links between the zones, or within zone a. */
    at(seconds: number, peerZone = "b") {
      const step = steps.find(({ sinceMs }) => sinceMs === zeroMs + seconds * 1_000);
      return step?.pairs.find((pair) => pair.zone === "a" && pair.peerZone === peerZone);
    },
    measuredSeconds: () =>
      steps
        .flatMap(measuredPeriodsOf)
        .map(({ sinceMs, untilMs }) => [sinceMs, untilMs].map((ms) => (ms - zeroMs) / 1_000)),
  };
  await run.until(0);
  return run;
}

describe("StepCollector", () => {
  test.each(
    sampled<Case>(
      [
        [1, 310, 460, 5],
        [2, 500, 590, 40],
      ],
      2,
    ),
  )("has a delay with its true size, and only in its step, with seed %i", async (seed, since, until, ms) => {
    const run = await startNetwork(seed);
    await run.until(since);
    run.network.impairment = (packet) => (isBetweenZones(packet) ? ms : 0);
    await run.until(until);
    run.network.impairment = () => 0;
    await run.until(1_030);
    expect((run.at(300)?.latencyUs?.worst ?? 0) / 1_000).toBeCloseTo(ms + 0.3, 0);
    for (const usual of [run.at(0), run.at(600), run.at(300, "a")]) expect(usual?.latencyUs?.worst).toBeLessThan(400);
  });

  test.each(
    sampled<Case>(
      [
        [1, 310, 490, 0.2],
        [2, 420, 590, 0.4],
        [3, 470, 730, 0.3],
        [4, 400, 410, 1],
      ],
      2,
    ),
  )("has the share of probes that were lost in each step, with seed %i", async (seed, since, until, ratio) => {
    const run = await startNetwork(seed);
    await run.until(since);
    run.network.hasOtherServers = true;
    run.network.impairment = (packet) => (isBetweenZones(packet) && run.network.random() < ratio ? undefined : 0);
    await run.until(until);
    run.network.impairment = () => 0;
    await run.until(1_030);
    for (const start of [0, 300, 600]) {
      const truth = (ratio * Math.max(0, Math.min(until, start + 300) - Math.max(since, start))) / 300;
      const error = Math.abs((run.at(start)?.lossRatio?.median ?? 1) - truth);
      expect(error).toBeLessThan(Math.max(0.005, truth / 4));
      expect(run.at(start, "a")?.lossRatio?.worst).toBe(0);
    }
  });

  test("shows a zone that is cut off as lost, and then as unmeasured", async () => {
    const run = await startNetwork(1);
    run.network.impairment = ({ from, to }) => (from % 2 === 0 || to % 2 === 0 ? undefined : 0);
    await run.until(1_030);
    expect(run.at(0)?.links).toBe(4);
    expect(run.at(0)?.lossRatio?.median).toBeGreaterThan(0.9);
    expect(run.at(600)).toBeUndefined();
    expect(run.at(600, "a")?.lossRatio?.worst).toBe(0);
  });

  test("claims nothing about the time in which it saw no reports", async () => {
    const run = await startNetwork(1);
    await run.until(200);
    run.isBlind = true;
    await run.until(1_050);
    run.isBlind = false;
    await run.until(1_330);
    const [first, before, after, last] = run.measuredSeconds();
    expect([first, last]).toEqual([
      [-300, 0],
      [900, 1_200],
    ]);
    expect(before?.[1]).toBeLessThanOrEqual(200);
    expect(after?.[0]).toBeGreaterThanOrEqual(650);
  });

  test("finds a delay and a loss that ended before a new writer began", async () => {
    const run = await startNetwork(1);
    await run.until(30);
    run.network.impairment = (packet) => (!isBetweenZones(packet) ? 0 : run.network.random() < 0.3 ? undefined : 8);
    await run.until(130);
    run.network.impairment = () => 0;
    await run.until(270);
    run.collector = new StepCollector(1_000);
    await run.until(430);
    expect(run.at(0)?.latencyUs?.worst).toBeGreaterThan(8_000);
    expect(run.at(0)?.lossRatio?.median).toBeGreaterThan(0.075);
    expect(run.measuredSeconds()).toContainEqual([0, 300]);
  });
});
