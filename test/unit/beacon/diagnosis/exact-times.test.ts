/** Tests the host's delay, the usual latency and a change of the clock on a simulated network, in virtual time. */
import { displayedStatusLineOf, statusLineOf } from "../../../../src/cli/faults/status-line.js";
import { nodesWithWarnings } from "../../../../src/policy/node-warnings.js";
import { networkCheck } from "../../../../src/sidecar/publish/network-check.js";
import { beacon } from "../../../harness/records.js";
import { type SimulatedHost, SimulatedNetwork } from "../../../harness/simulated-network.js";

const MINUTE_MS = 60_000;

/** Starts two hosts in each of two zones. Their round trips take 0.3 ms. */
async function start(
  prepare: (host: SimulatedHost, network: SimulatedNetwork) => void = withTimestamps,
  minutes = 2.5,
) {
  const network = new SimulatedNetwork(4, 1, { hasChecks: true, phaseStepMs: 500 });
  for (const host of network.hosts) {
    host.stateFields.zone = host.number <= 2 ? "a" : "b";
    prepare(host, network);
  }
  await network.time.pass(minutes * MINUTE_MS);
  return network;
}

function withTimestamps(host: SimulatedHost): void {
  host.hasTimestamps = true;
}

/** Lets the sidecar run for this share of each 100 ms. */
function runFor(share: number, network: SimulatedNetwork, host: SimulatedHost): void {
  host.packetWaitMs = host.timerDelayMs = () => Math.max(0, 100 * (network.random() - share));
}

const lineOf = (network: SimulatedNetwork) => statusLineOf(network.verdict(), network.time.nowMs());
const warningsOf = (network: SimulatedNetwork) => nodesWithWarnings(network.views(), network.time.nowMs());
const signedFaults = ({ hosts }: SimulatedNetwork) =>
  hosts.flatMap(({ published }) => published?.record.links?.flatMap(({ faults = [] }) => faults) ?? []);

async function writesIn(network: SimulatedNetwork, minutes: number): Promise<number> {
  const total = () => network.hosts.reduce((sum, { writes }) => sum + writes, 0);
  const before = total();
  await network.time.pass(minutes * MINUTE_MS);
  return total() - before;
}

describe("the host's delay", () => {
  test.each([0.4, 0.15, 0.6])(
    "gives a sidecar that runs for %f of the time one finding, until it recovers",
    async (share) => {
      const network = await start();
      const host = network.host(3);
      runFor(share, network, host);
      await network.time.pass(80_000);
      expect(network.verdict().findings).toMatchObject([{ kind: "too-busy", level: "degraded", nodes: ["host-3"] }]);
      expect(lineOf(network)).toMatchObject({
        suspect: "host-3 is short of CPU.",
        proof: expect.stringMatching(
          /One packet in 20 waits \d\d ms or more for its sidecar.+ All 6 links are good/,
        ) as string,
        advice: expect.stringContaining("CPU quota of host-3") as string,
      });
      expect([...warningsOf(network).keys()]).toEqual(["host-3"]);
      expect(network.hosts.map(({ check }) => check?.state)).toEqual(["good", "good", "degraded", "good"]);
      expect(networkCheck(host.check, beacon())).toMatchObject({
        status: "passing",
        output: expect.stringMatching(/^host-3 is short of CPU\. One packet in 20 waits \d\d ms or more/) as string,
      });
      expect(signedFaults(network)).toEqual([]);

      runFor(1, network, host);
      await network.time.pass(70_000);
      expect([network.verdict().level, warningsOf(network).size, host.check?.state]).toEqual(["good", 0, "good"]);
    },
  );

  test("is signed by a host that is merely busy, which stays good and writes no more often", async () => {
    const network = await start((host, { random }) => {
      host.hasTimestamps = true;
      host.packetWaitMs = () => -4 * Math.log(1 - random());
    });
    // Each of the four hosts writes at most once per publish interval of 100 s.
    expect(await writesIn(network, 5)).toBeLessThanOrEqual(12);
    expect(network.verdict().level).toBe("good");
    expect(network.host(1).published?.record.hostDelay?.p95Us).toBeGreaterThan(8_000);
  });

  test.each([40, 60])("tells a machine that stands still for %i ms of every 100 from a full queue", async (stopMs) => {
    const network = await start();
    const waitMs = () => Math.max(0, 100 * network.random() - (100 - stopMs));
    network.host(3).timerDelayMs = waitMs;
    network.impairment = ({ to }) => (to === 3 ? waitMs() : 0);
    await network.time.pass(4 * MINUTE_MS);
    expect(network.verdict().findings).toMatchObject([{ nodes: ["host-3"], hint: { type: "stalled" } }]);
  });

  test("does not hide that a starved node's network is slow too", async () => {
    const network = await start();
    runFor(0.4, network, network.host(3));
    network.impairment = ({ from, to }) => (from === 3 || to === 3 ? 30 : 0);
    await network.time.pass(2 * MINUTE_MS);
    expect(network.verdict().findings.map(({ kind, hint }) => [kind, hint?.type])).toEqual([
      ["slow", undefined],
      ["too-busy", "starved"],
    ]);
  });
});

describe("the usual latency", () => {
  const acrossZones = (from: number, to: number) => from <= 2 !== to <= 2;
  const ofHost = (from: number, to: number) => from === 3 || to === 3;

  const ofTwoLinks = (from: number, to: number) => from + to === 5;

  test.each([
    ["The latency of 2 links is 0.8 ms, usually 0.3.", ofTwoLinks, 0.5, 2.5],
    ["The latency between zone a and zone b is 1.2 ms, usually 0.3.", acrossZones, 0.9, 2.5],
    ["The latency of host-3 is 1.9 ms, usually 0.3.", ofHost, 1.6, 21],
  ])("says '%s', and stays green without a write", async (text, isHit, extraMs, minutesBefore) => {
    const network = await start(withTimestamps, minutesBefore);
    expect(lineOf(network).proof).toBe("4 nodes reach each other as usual.");
    network.impairment = ({ from, to }) => (isHit(from, to) ? extraMs : 0);
    expect(await writesIn(network, 2.5)).toBeLessThanOrEqual(8);
    expect(lineOf(network)).toMatchObject({ look: "good", suspect: "All 6 links are good.", proof: text });
    expect(lineOf(network).advice).not.toContain("normal");
    expect(displayedStatusLineOf(network.verdict(), network.time.nowMs()).proof).toBe(text);
    expect([warningsOf(network).size, network.host(3).check?.state]).toEqual([0, "good"]);

    network.impairment = () => 0;
    await network.time.pass(2.5 * MINUTE_MS);
    expect(lineOf(network).proof).toContain("as usual");
  });

  test("names no node for one risen link, although the node's other links have a fault", async () => {
    const network = await start();
    network.impairment = ({ from, to }) => (from !== 1 && to !== 1 ? 0 : from + to === 4 ? 0.9 : 30);
    await network.time.pass(2.5 * MINUTE_MS);
    expect(network.verdict().bad).toHaveLength(2);
    expect(network.verdict().rises).toBeUndefined();
  });

  test.each([
    ["a latency that has not doubled", withTimestamps, 0.25],
    ["inexact times", () => {}, 0.9],
  ])("sees no rise in %s", async (_, prepare, extraMs) => {
    const network = await start(prepare);
    network.impairment = () => extraMs;
    await network.time.pass(2.5 * MINUTE_MS);
    expect(network.verdict().rises).toBeUndefined();
  });
});

describe("a change of the clock", () => {
  test.each([
    ["gain", false],
    ["lose", true],
  ])("opens no fault if busy hosts with stored baselines %s their timestamps zone by zone", async (_, before) => {
    const network = await start((host, { random }) => {
      host.hasTimestamps = before;
      host.packetWaitMs = () => 2.5 + 2 * random();
    }, 21);
    for (const zone of [network.hosts.slice(0, 2), network.hosts.slice(2)]) {
      for (const host of zone) {
        host.hasTimestamps = !before;
        host.restart();
      }
      await network.time.pass(4 * MINUTE_MS);
      expect(signedFaults(network).filter(({ usualUs }) => usualUs !== undefined)).toEqual([]);
      expect(network.verdict()).toMatchObject({ level: "good", findings: [] });
      expect(network.verdict().rises).toBeUndefined();
    }
  });
});
