/** Tests whole clusters behind firewalls that limit rates, on the simulated network in virtual time. */
import { backgroundNoise } from "../../../../harness/gray-faults.js";
import { COMMON_RULES, type FirewallRules, SimulatedFirewall } from "../../../../harness/simulated-firewall.js";
import { type Packet, SimulatedNetwork } from "../../../../harness/simulated-network.js";
import { sampled } from "../../../../harness/sampling.js";

const SEED = 1;
const NOTHING = { udp: 0, newFlows: 0, ban: 0 };
/** After this time a node knows that its links are clean, so that one lost probe starts an examination. */
const warmUpS = (size: number): number => 20 + 1_300 / (size - 1);
const touches = (host: number, { from, to }: Packet): boolean => from === host || to === host;

/** Returns the kinds of all faults that any node signs during this time, or `until` one is signed. */
async function faultsDuring(network: SimulatedNetwork, seconds: number, until = ""): Promise<string[]> {
  const seen = new Set<string>();
  for (let left = seconds; left > 0 && !seen.has(until); left -= 5) {
    await network.time.pass(5_000);
    for (const { published } of network.hosts)
      for (const { faults = [] } of published?.record.links ?? []) for (const { what } of faults) seen.add(what);
  }
  return [...seen];
}

/** Drops all probes to and from a host for one second, which makes every peer examine it. */
async function hiccup(network: SimulatedNetwork, host: number): Promise<void> {
  const before = network.impairment;
  network.impairment = (packet) => (touches(host, packet) ? undefined : before(packet));
  await network.time.pass(1_000);
  network.impairment = before;
}

describe.each(sampled([4, 13], 2))("common flood rules on the healthy nodes of a cluster of %i", (size) => {
  const guarded = (seed = SEED) => {
    const network = new SimulatedNetwork(size, seed, { phaseStepMs: 1 });
    const firewalls = [1, 2, size].map((host) => new SimulatedFirewall(network, host, COMMON_RULES));
    return { network, dropped: () => firewalls.map(({ dropped }) => dropped) };
  };

  test("drop nothing from the first second on, after a hiccup, and while the sidecar is stopped", async () => {
    const { network, dropped } = guarded();
    expect(await faultsDuring(network, warmUpS(size))).toEqual([]);
    await hiccup(network, 1);
    expect(await faultsDuring(network, 60)).toEqual([]);
    network.host(1).sidecar = "stopped";
    await network.time.pass(20_000);
    network.host(1).restart();
    await network.time.pass(20_000);
    expect(dropped()).toEqual([NOTHING, NOTHING, NOTHING]);
  });

  test("drop nothing while another node has one fault after the other", async () => {
    const { network, dropped } = guarded();
    await network.time.pass(30_000);
    const faults: [string, (packet: Packet) => boolean][] = [
      ["loss", () => network.random() < 0.1],
      ["large-packets", ({ bytes }) => bytes > 1_400],
      ["dead-paths", ({ sourcePort }) => sourcePort % 4 === 0],
    ];
    for (const [what, isDropped] of faults) {
      network.impairment = (packet) => (touches(3, packet) && isDropped(packet) ? undefined : 0);
      expect(await faultsDuring(network, 180, what)).toContain(what);
      await network.time.pass(30_000);
    }
    expect(dropped()).toEqual([NOTHING, NOTHING, NOTHING]);
  });

  // With 13 nodes, one of 40 seeds signs a slight loss by chance, and in four a rule drops some packets.
  test("seldom drop anything on a network that always loses 0.3 %, and cause no fault", async () => {
    const runs = [];
    for (let seed = 1; seed <= 10; seed += 1) {
      const { network, dropped } = guarded(seed);
      network.impairment = backgroundNoise(network);
      const faults = await faultsDuring(network, 240);
      runs.push({ faults, hasDropped: dropped().some(({ udp, newFlows, ban }) => udp + newFlows + ban > 0) });
    }
    expect(runs.filter(({ hasDropped, faults }) => hasDropped && faults.length > 0)).toEqual([]);
    expect(runs.filter(({ hasDropped }) => hasDropped).length).toBeLessThanOrEqual(1);
    expect([[], ["slight-loss"]]).toContainEqual(runs.flatMap(({ faults }) => faults));
  });
});

describe("a firewall that is stricter than the fast pace", () => {
  const SIZE = 4;

  /** Puts host 3 behind the rules, and makes its peers examine it. `examine` makes them do so again. */
  async function examinedBehind(rules: FirewallRules, seed: number) {
    const network = new SimulatedNetwork(SIZE, seed, { phaseStepMs: 1 });
    const { dropped } = new SimulatedFirewall(network, 3, rules);
    await network.time.pass(1_000 * warmUpS(SIZE));
    const peers = network.hosts.filter(({ number }) => number !== 3);
    const examine = (): void => peers.forEach(({ scans }) => scans.scanner.onScanRequest("host-3", 9));
    await hiccup(network, 3);
    return { network, dropped, peers, examine };
  }

  // The manual states this limit. It drops packets only if several examinations coincide, as with seed 6.
  test.each(sampled([1, 2, 3, 4, 5, 6], 5))("causes no fault with 60 UDP packets a second, seed %i", async (seed) => {
    const { network, examine } = await examinedBehind({ udp: { perS: 60, burst: 20 } }, seed);
    for (let round = 0; round < 3; round += 1) {
      expect(await faultsDuring(network, 120)).toEqual([]);
      examine();
    }
  });

  test.each(sampled([1, 2, 3], 3))(
    "gets the slow pace and no fault with one new flow a second, seed %i",
    async (seed) => {
      const { network, dropped, peers, examine } = await examinedBehind({ newFlows: { perS: 1, burst: 5 } }, seed);
      for (let round = 0; round < 3; round += 1) {
        expect(await faultsDuring(network, 120)).toEqual([]);
        if (round < 2) examine();
      }
      const before = { ...dropped };
      expect(before).not.toEqual(NOTHING);
      examine();
      expect(await faultsDuring(network, 30)).toEqual([]);
      expect(dropped).toEqual(before);
      const reports = peers.flatMap(({ scans }) => scans.rateLimits);
      expect(new Set(reports)).toEqual(new Set(["host-3"]));
      expect(reports.length).toBeLessThan(SIZE);
    },
  );
});
