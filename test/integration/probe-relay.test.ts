import { jest } from "@jest/globals";
import {
  type JitterState,
  type ProbeSample,
  type ReceivedProbe,
  updateJitter,
  summarizeProbes,
} from "../../src/beacon/quality/statistics.js";
import type { DirectionModel } from "../harness/network-model.js";
import { ProberBench } from "../harness/prober-bench.js";
import { trueRoundTripsUs, UdpRelay, type RelayedPacket, wakeUpsUs } from "../harness/udp-relay.js";

jest.setTimeout(60_000);

interface Path {
  forward: DirectionModel;
  backward: DirectionModel;
  probes: number;
  authenticated?: boolean;
  timeoutMs?: number;
}
interface Measured {
  samples: ProbeSample[];
  summary: ReturnType<typeof summarizeProbes>;
  truth: RelayedPacket[];
}

const key = Buffer.alloc(32, 5);
const bounds = { startMs: 0, endMs: 1, reflector: "stateful" as const };

/** Probes through a relay until enough probes are counted. Samples after the last counted probe are dropped. */
async function measure({
  forward,
  backward,
  probes,
  authenticated = false,
  timeoutMs = 1000,
}: Path): Promise<Measured> {
  const keyed = authenticated ? { key } : {};
  const reflector = new ProberBench({ listen: [{ address: "127.0.0.1", port: 0 }] });
  const sender = new ProberBench({ timeoutMs });
  const [target] = await reflector.prober.start();
  if (target === undefined) throw new Error("no reflector");
  reflector.prober.setPeers({ targets: [], senders: [{ id: "s", address: "127.0.0.1", ...keyed }] });
  const relay = await UdpRelay.start({ target, forward, backward, seed: 7, authenticated });
  await sender.prober.start();
  sender.prober.setPeers({ targets: [{ id: "r", ...relay.endpoint, reflector: "stateful", ...keyed }], senders: [] });
  await sender.untilCounted("r", probes);
  await sender.prober.stop();
  const truth = await relay.stop();
  await reflector.prober.stop();
  const last = Math.max(...sender.counted("r").map(({ sequence }) => sequence));
  const samples = sender.samples.filter(({ sequence }) => sequence <= last);
  return {
    samples,
    summary: summarizeProbes(samples, bounds),
    truth: truth.filter(({ sequence }) => sequence <= last),
  };
}

const received = (samples: readonly ProbeSample[]): ReceivedProbe[] =>
  samples.filter((sample): sample is ReceivedProbe => sample.outcome === "received");

/** Returns the probes that got a reply, with the round-trip times that the relay really caused. */
function truthOf({ samples, truth }: Measured): ReceivedProbe[] {
  const roundTrips = trueRoundTripsUs(truth);
  // An exact time is that of the probe before.
  const trueUs = ({ sequence, isExact }: ReceivedProbe) => roundTrips.get(isExact ? sequence - 1 : sequence) ?? NaN;
  return received(samples).map((sample) => ({ ...sample, rttUs: trueUs(sample) }));
}

/**
 * Returns the mean of the smoothed jitter over the series. Its last value reflects only about 16 probes, so one late
 * wake-up on a busy machine would decide the comparison.
 */
function meanJitterUs(roundTripsUs: readonly number[]): number {
  let state: JitterState | undefined;
  return mean(roundTripsUs.map((rttUs) => (state = updateJitter(state, [rttUs]))?.jitterUs ?? 0));
}

const mean = (values: readonly number[]): number => values.reduce((sum, value) => sum + value, 0) / values.length;
const timesOf = (probes: readonly ReceivedProbe[]): number[] => probes.map(({ rttUs }) => rttUs);

const paths: Record<string, Path> = {
  "a fixed delay": { forward: { delayMs: 9 }, backward: { delayMs: 15 }, probes: 150 },
  "a fixed delay, authenticated": {
    forward: { delayMs: 9 },
    backward: { delayMs: 15 },
    probes: 150,
    authenticated: true,
  },
  "normal jitter": {
    forward: { delayMs: 12, jitterSigmaMs: 4 },
    backward: { delayMs: 12, jitterSigmaMs: 4 },
    probes: 200,
  },
  "bursty jitter": {
    forward: { delayMs: 12, jitterSigmaMs: 2, burst: { chance: 0.1, packets: 4, extraMs: 25 } },
    backward: { delayMs: 12, jitterSigmaMs: 2 },
    probes: 200,
  },
};

test.each(Object.entries(paths))("Prober through a relay: measures %s as the relay produced it", async (name, path) => {
  const measured = await measure(path);
  const truth = truthOf(measured);
  const [times, trueTimes] = [timesOf(received(measured.samples)), timesOf(truth)];
  const trueMedianUs = summarizeProbes(truth, bounds).rtt?.p50Us ?? NaN;

  // A busy machine only adds time, so an error of the prober also shows in the least delayed tenth of the probes.
  const errors = times.map((rttUs, at) => rttUs - trueTimes[at]!).sort((a, b) => a - b);
  const leastErrorUs = errors[Math.floor(errors.length / 10)];
  expect(leastErrorUs).toBeGreaterThanOrEqual(-0.01 * trueMedianUs);
  expect(leastErrorUs).toBeLessThanOrEqual(0.05 * trueMedianUs);

  // The median also contains the machine's wake-up delays, which the relay measured in the same run.
  const wakeUps = wakeUpsUs(measured.truth);
  const medianErrorUs = Math.abs((measured.summary.rtt?.p50Us ?? NaN) - trueMedianUs);
  expect(medianErrorUs).toBeLessThanOrEqual(0.05 * trueMedianUs + mean(wakeUps));
  // A fixed delay has no jitter of its own, so a relative tolerance cannot apply to it.
  if (name.includes("jitter")) {
    const jitterErrorUs = Math.abs(meanJitterUs(times) - meanJitterUs(trueTimes));
    expect(jitterErrorUs).toBeLessThanOrEqual(0.1 * meanJitterUs(trueTimes) + meanJitterUs(wakeUps));
  }
  expect(measured.summary).toMatchObject({ lost: 0, lossRatio: 0 });
});

test("Prober through a relay: counts bursty loss exactly, and separately for each direction", async () => {
  const lossy = { goodToBad: 0.05, badToGood: 0.4, lossInGood: 0.01, lossInBad: 0.7 };
  const measured = await measure({
    forward: { delayMs: 1, loss: lossy },
    backward: { delayMs: 1, loss: { ...lossy, goodToBad: 0.02 } },
    probes: 200,
    timeoutMs: 250,
  });
  const { summary, truth, samples } = measured;
  const lost = (direction: RelayedPacket["direction"]): number[] =>
    truth.filter((packet) => packet.direction === direction && packet.lost).map(({ sequence }) => sequence);
  // A reply that a busy machine delayed beyond the timeout correctly counts as backward loss.
  const late = samples.filter(({ outcome }) => outcome === "late").map(({ sequence }) => sequence);
  const [forward, backward] = [lost("forward"), [...lost("backward"), ...late]];
  expect(summary.lost).toBe(forward.length + backward.length);

  // The count must equal what the relay dropped, which is stricter than a 95% confidence interval.
  expect(summary.lossRatio).toBeCloseTo((forward.length + backward.length) / summary.sent, 10);

  const sent = [...new Set(samples.map(({ sequence }) => sequence))];
  expect(summary.bursts).toEqual({
    ...runsOf([...forward, ...backward]),
    open: openRun(sent, [...forward, ...backward]),
  });
  const direction = summary.direction;
  if (direction === undefined) throw new Error("no direction");
  // The direction is undetermined for losses before the first reply and after the last, and exact for the rest.
  const inOrder = samples
    .filter(({ outcome }) => outcome !== "lost")
    .map(({ sequence }) => sequence)
    .sort((a, b) => a - b);
  const [first = 0, last = 0] = [inOrder[0], inOrder.at(-1)];
  const bracketed = (sequences: number[]): number =>
    sequences.filter((sequence) => sequence >= first && sequence <= last).length;
  expect(direction).toEqual({
    forwardLost: bracketed(forward),
    backwardLost: bracketed(backward),
    undetermined: summary.lost - bracketed([...forward, ...backward]),
  });
});

/** Returns how many of the last probes were lost in a row. */
function openRun(sent: readonly number[], lost: readonly number[]): number {
  const latestFirst = [...sent].sort((a, b) => b - a);
  const answered = latestFirst.findIndex((sequence) => !lost.includes(sequence));
  return answered < 0 ? latestFirst.length : answered;
}

function runsOf(sequences: number[]): { count: number; longest: number; meanLength?: number } {
  const lengths: number[] = [];
  let previous = -2;
  for (const sequence of [...sequences].sort((a, b) => a - b)) {
    if (sequence === previous + 1) lengths.push((lengths.pop() ?? 0) + 1);
    else lengths.push(1);
    previous = sequence;
  }
  return {
    count: lengths.length,
    longest: Math.max(0, ...lengths),
    ...(lengths.length === 0 ? {} : { meanLength: sequences.length / lengths.length }),
  };
}

test("Prober through a relay: counts replies after the timeout as late and reordered, and copies as duplicates", async () => {
  const { summary, truth, samples } = await measure({
    forward: { delayMs: 1 },
    backward: { delayMs: 1, reorder: { chance: 0.1, extraMs: 60 }, duplicate: { chance: 0.2, afterMs: 2 } },
    probes: 200,
    timeoutMs: 30,
  });
  const copies = truth.filter(({ direction, leftUs }) => direction === "backward" && leftUs.length > 1).length;
  const held = truth.filter(({ direction, reordered }) => direction === "backward" && reordered).length;
  expect(held).toBeGreaterThan(5);
  // The last few replies may still be in flight when the relay stops.
  expect(summary.late).toBeGreaterThanOrEqual(held - 3);
  expect(summary.duplicates).toBeGreaterThanOrEqual(copies - 3);
  expect(summary.duplicates).toBeLessThanOrEqual(copies);
  expect(summary.reordered).toBeGreaterThan(0);
  const late = samples.filter(({ outcome }) => outcome === "late").map(({ sequence }) => sequence);
  const inTime = new Set(received(samples).map(({ sequence }) => sequence));
  expect(late.some((sequence) => inTime.has(sequence))).toBe(false);
});

test("Prober through a relay: the reflector drops duplicated probes as replays, so the sender sees no duplicates", async () => {
  const { summary, truth } = await measure({
    forward: { delayMs: 1, duplicate: { chance: 0.5, afterMs: 1 } },
    backward: { delayMs: 1 },
    probes: 100,
  });
  expect(truth.filter(({ direction }) => direction === "backward").length).toBe(summary.sent);
  expect(summary).toMatchObject({ duplicates: 0, lost: 0 });
});
