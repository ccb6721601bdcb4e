/** Counts the messages that a lossy zone causes on the simulated network, from its onset until long after its repair. */
import { sitesOf } from "../../../../src/features/steering/ranks/standings.js";
import { LossyZone, type LossyZoneOptions } from "../../../harness/lossy-zone.js";
import { sampled } from "../../../harness/sampling.js";

const MINUTE_MS = 60_000;
const TIMEOUT_MS = 120_000;
const BOUNDARY = ["firing boundary", "resolved boundary"];

/** Starts a cluster in which zone c has lost this share of its packets each way for five minutes. */
async function lossyZone(lossRatio: number, options: Partial<LossyZoneOptions> = {}) {
  const zone = new LossyZone({ seed: 1, sizes: [2, 2, 2], isLabelled: true, ...options });
  await zone.start();
  zone.lossRatio = lossRatio;
  /** Lets time pass, and returns all messages so far. */
  const after = async (minutes: number) => {
    await zone.network.time.pass(minutes * MINUTE_MS);
    return zone.messages.map(({ status, finding }) => {
      const { scope, nodes = [] } = (finding ?? {}) as { scope?: string; nodes?: string[] };
      return `${status} ${scope === "boundary" ? scope : nodes.join(" ")}`;
    });
  };
  await after(5);
  return { zone, after };
}

describe("a lossy zone", () => {
  test.each(
    sampled<[number, number, number[]]>(
      [
        [0.25, 1, [2, 2, 2]],
        [0.1, 2, [2, 2, 2]],
        [0.25, 3, [3, 2, 4]],
        [0.4, 2, [2, 2, 2]],
        [0.5, 3, [2, 2, 2]],
        [0.1, 4, [3, 3, 4]],
        [0.5, 1, [2, 2, 2]],
      ],
      4,
    ),
  )(
    "causes one firing and one resolved at a loss of %d, with seed %i and the sizes %j",
    async (lossRatio, seed, sizes) => {
      const { zone, after } = await lossyZone(lossRatio, { seed, sizes, isLabelled: seed % 2 === 0 });
      const { hosts, time } = zone.network;
      const clients = hosts.map(({ name, number }) => ({ id: name, datacenter: zone.zoneOf(number) }));
      const { lossyBoundaries } = sitesOf({ nodes: zone.views(), clients, nowMs: time.nowMs() });
      expect(lossyBoundaries.map((one) => one.zone?.name)).toEqual(["c"]);
      expect(await after(0)).toEqual(["firing boundary"]);
      zone.lossRatio = 0;
      expect(await after(7)).toEqual(BOUNDARY);
    },
    TIMEOUT_MS,
  );

  test(
    "does not hide a database's host that begins to lose packets at the repair",
    async () => {
      const { zone, after } = await lossyZone(0.25);
      zone.lossRatio = 0;
      zone.hostLossRatios.set("db-a", 0.15);
      expect((await after(1.5)).filter((message) => !BOUNDARY.includes(message))).toEqual(["firing db-a"]);
    },
    TIMEOUT_MS,
  );

  test.each([
    { fault: "dead", isCut: () => true, lossRatio: 0.1, ends: [1, 3] },
    { fault: "flapping", isCut: (seconds: number) => seconds % 30 < 6, lossRatio: 0.1, ends: [1, 3] },
    { fault: "dead", isCut: () => true, lossRatio: 0.3, ends: [1, 2] },
    { fault: "flapping", isCut: (seconds: number) => seconds % 30 < 6, lossRatio: 0.3, ends: [2, 4] },
  ])(
    "that loses $lossRatio lets a $fault link between the healthy nodes $ends be announced within two minutes",
    async ({ isCut, lossRatio, ends }) => {
      const { zone, after } = await lossyZone(lossRatio);
      const { network } = zone;
      const [lossy, startMs] = [network.impairment, network.time.nowMs()];
      network.impairment = (packet) =>
        ends.includes(packet.from) && ends.includes(packet.to) && isCut((network.time.nowMs() - startMs) / 1_000)
          ? undefined
          : lossy(packet);
      const names = expect.stringMatching(`^firing( host-[${ends.join("")}]){2}$`);
      expect(await after(2)).toEqual(["firing boundary", names]);
    },
    TIMEOUT_MS,
  );

  test(
    "does not hide a lossy link that dies meanwhile",
    async () => {
      const { zone, after } = await lossyZone(0.25);
      const { network } = zone;
      const lossy = network.impairment;
      network.impairment = (packet) => (packet.from * packet.to === 1 * 5 ? undefined : lossy(packet));
      expect(await after(6)).toEqual(["firing boundary", expect.stringMatching(/^firing host-[15] host-[15]$/)]);
    },
    TIMEOUT_MS,
  );
});
