/** Tests the whole path from packets to findings on a simulated network, in virtual time and with a fixed seed. */
import { statusLineOf } from "../../../../src/cli/faults/status-line.js";
import {
  GRAY_FAULTS,
  type GrayFault,
  OTHER_FAULTS,
  runGrayFault,
  backgroundNoise,
} from "../../../harness/gray-faults.js";
import { SimulatedNetwork } from "../../../harness/simulated-network.js";
import { sampled } from "../../../harness/sampling.js";

const SEED = 2;
const MINUTE_MS = 60_000;
const faultNamed = (name: string) =>
  [...GRAY_FAULTS, ...OTHER_FAULTS].find((fault) => fault.name === name) as GrayFault;
const lineFor = (network: SimulatedNetwork) => statusLineOf(network.verdict(), network.time.nowMs());

/** Returns the health levels seen in polls every 5 s for this many minutes. `each` is called before every poll. */
async function levelsIn(network: SimulatedNetwork, minutes: number, each = (_seconds: number) => {}) {
  const levels = new Set<string>();
  for (let seconds = 0; seconds < minutes * 60; seconds += 5) {
    each(seconds);
    await network.time.pass(5_000);
    levels.add(network.verdict().level);
  }
  levels.delete("unknown");
  return [...levels];
}

/** Maps a fault's name to the expected status line, and to patterns for its evidence and its advice. */
const SENTENCES: Record<string, [string, RegExp, RegExp]> = {
  "a host drops packets above 1,400 bytes": ["host-3 drops large packets.", /over 1,400 bytes/, /MTU to 1400/],
  "one of a host's 8 paths is dead": ["host-3 has a bad path.", /\d+ % of the flows fail/, /bond or the equal-cost/],
  "a host takes no new flows": ["host-3 drops new connections.", /existing flows work/, /connection table of host-3/],
  "a host's gossip port is blocked": [
    "host-3 blocks Consul's gossip.",
    /why Consul reports it as failed/,
    /gossip port/,
  ],
  "the probe port is closed everywhere": ["No probe gets through.", /28 of 28 links/, /UDP 8862/],
  "a sidecar gets 40 % of each 100 ms": [
    "host-3 stalls.",
    /7 of 28 links are degraded/,
    /not a network problem.*CPU load/,
  ],
  "the line between two halves loses 15 %": [
    "The connection between (host-1, host-2 and 2 more) and (host-5, host-6 and 2 more) loses packets.",
    /16 of 28 links/,
    /nodes themselves are fine/,
  ],
};

describe("clusterHealthOf: simulated faults", () => {
  test.each(sampled(GRAY_FAULTS, 7))(
    "with 8 nodes, finds $name as $kind of scope $scope in time and blames no other node",
    async (fault) => {
      const { seconds, isSteady, blamed, network } = await runGrayFault(fault, 8, SEED);
      expect({ isNamed: seconds !== undefined, isSteady, blamed }).toEqual({
        isNamed: true,
        isSteady: true,
        blamed: [],
      });
      const [suspect, proof = /./, advice = /./] = SENTENCES[fault.name] ?? [expect.any(String)];
      expect(lineFor(network)).toMatchObject({
        suspect,
        proof: expect.stringMatching(proof),
        advice: expect.stringMatching(advice),
      });
    },
  );

  test.each(sampled(OTHER_FAULTS, 4))(
    "with 4 nodes, finds $name as $kind of scope $scope and ends it after the repair",
    async (fault) => {
      const { seconds, isSteady, blamed, network } = await runGrayFault(fault, 4, SEED);
      expect({ isNamed: seconds !== undefined, isSteady, blamed }).toEqual({
        isNamed: true,
        isSteady: true,
        blamed: [],
      });
      network.impairment = () => 0;
      await network.time.pass(4 * MINUTE_MS);
      expect(network.verdict()).toMatchObject({ level: "good", findings: [] });
    },
  );

  test.each([
    [3, 0.1],
    [4, 0.1],
    [4, 0.06],
  ])("with %d nodes, names the next node in three minutes if a one-way loss of %d moves there", async (size, ratio) => {
    const network = new SimulatedNetwork(size, SEED);
    for (const [lossy, minutes] of [
      [2, 5],
      [3, 3],
    ] as const) {
      network.impairment = ({ from, to }) => ([from, to].includes(lossy) && network.random() < ratio ? undefined : 0);
      await network.time.pass(minutes * MINUTE_MS);
      expect(network.verdict().findings).toMatchObject([{ scope: "host", level: "bad", nodes: [`host-${lossy}`] }]);
    }
  });

  test("reports the largest size that passes if a switch drops jumbo frames", async () => {
    const network = new SimulatedNetwork(4, SEED);
    for (const host of network.hosts) host.stateFields.scanMtu = 9_000;
    await network.time.pass(3 * MINUTE_MS);
    expect(lineFor(network).basis).toContain("MTU 9000");
    network.impairment = ({ bytes, from, to }) => (bytes > 8_951 && (from === 2 || to === 2) ? undefined : 0);
    await network.time.pass(11 * MINUTE_MS);
    expect(network.verdict().findings).toMatchObject([{ nodes: ["host-2"], worst: { packetBytes: 8_951 } }]);
  });
});

describe("clusterHealthOf: simulated healthy network", () => {
  test("stays good and lists what was tested, while scans add less than half to the probe traffic", async () => {
    const network = new SimulatedNetwork(4, SEED);
    for (const host of network.hosts.slice(0, 3)) host.stateFields.scanMtu = 9_000;
    expect(await levelsIn(network, 30)).toEqual(["good"]);
    expect(lineFor(network)).toMatchObject({
      advice: "Loss and latency between these nodes are normal.",
      basis: expect.stringMatching(
        /^Checks passed: loss below 0\.5 %, MTU 1500, ECMP \(32 flows\), TCP handshakes\. Not tested: large transfers, .*\. Slowest link: 0\.3 ms/,
      ),
    });
    for (const { sent } of network.hosts) expect(sent.scanBytes).toBeLessThan(sent.steadyBytes / 2);
  });

  test("stays good with a constant 0.3 % loss and 5 ms of jitter, and the examinations stop", async () => {
    const network = new SimulatedNetwork(4, SEED);
    network.impairment = backgroundNoise(network);
    expect(await levelsIn(network, 15)).toEqual(["good"]);
    const { sent } = network.host(1);
    const before = { ...sent };
    expect(await levelsIn(network, 30)).toEqual(["good"]);
    expect(sent.scanBytes - before.scanBytes).toBeLessThan(sent.steadyBytes - before.steadyBytes);
  });

  test("stays good during repeated rolling restarts of the sidecars", async () => {
    const network = new SimulatedNetwork(4, SEED);
    const restartOne = (seconds: number): void => {
      const host = network.host(1 + (Math.floor(seconds / 60) % 4));
      if (seconds % 60 === 50) host.sidecar = "stopped";
      if (seconds % 60 === 55) host.restart();
    };
    await network.time.pass(3 * MINUTE_MS);
    expect(await levelsIn(network, 13, restartOne)).toEqual(["good"]);
  });

  test("stays good with a node that is always 150 ms away, and names it", async () => {
    const network = new SimulatedNetwork(4, SEED);
    network.impairment = ({ from, to }) => (from === 4 || to === 4 ? 150 : 0);
    expect(await levelsIn(network, 5)).toEqual(["good"]);
    expect(lineFor(network).advice).toMatch(/^Loss and latency .* are normal, but host-4 is 150 ms from the others/);
  });

  test("lists the links of a node that accepts no scans as untested, and never scans it", async () => {
    const network = new SimulatedNetwork(4, SEED);
    delete network.host(4).stateFields.scanMtu;
    network.impairment = ({ to, isNewFlow }) => {
      if (to === 4 && isNewFlow) throw new Error("host-4 was scanned");
      return 0;
    };
    expect(await levelsIn(network, 5)).toEqual(["good"]);
    expect(lineFor(network)).toMatchObject({
      advice: "Loss and latency between these nodes are normal.",
      basis: expect.stringContaining("Not tested on 3 links: MTU, ECMP, TCP."),
    });
  });
});

describe("examinations on a simulated network", () => {
  test("send few probes once a persistent loss is found, and never more than 25 a second", async () => {
    const { network } = await runGrayFault(faultNamed("the whole switch loses 15 %"), 4, SEED);
    const { sent } = network.host(1);
    const before = { ...sent };
    expect(await levelsIn(network, 20)).toEqual(["bad"]);
    expect(sent.scanBytes - before.scanBytes).toBeLessThan(2 * (sent.steadyBytes - before.steadyBytes));
    expect(sent.maxProbesPerS).toBeLessThanOrEqual(25);
  });
});

describe("clusterHealthOf: simulated liar", () => {
  test("blames no node for the faults that one lying node signs", async () => {
    const network = new SimulatedNetwork(4, SEED);
    const faults = [{ what: "loss", sinceMs: network.time.nowMs(), lossRatio: 0.5 }] as const;
    network.host(1).forge = (report) => ({ ...report, faults });
    await network.time.pass(3 * MINUTE_MS);
    const { findings, suspects } = network.verdict();
    expect([suspects, findings.map(({ scope }) => scope)]).toEqual([[], ["link", "link", "link"]]);
  });
});
