/** Compares the times of an incident with the clock of the simulated network. */
import { clusterHealthOf } from "../../../../src/beacon/diagnosis/verdict.js";
import { LossyZone } from "../../../harness/lossy-zone.js";
import { sampled } from "../../../harness/sampling.js";
import type { Packet } from "../../../harness/simulated-network.js";

const LASTS_S = 228;

interface Case {
  kind: string;
  drops: (packet: Packet, random: number) => boolean;
  /** The largest error of the start and of the end. Sidecars that start together test large packets and TCP in the same minute of two. */
  toleranceS: number;
  about: string;
}

const CASES: Case[] = [
  { kind: "large-packets", drops: ({ bytes }) => bytes > 1_400, toleranceS: 75, about: "about " },
  { kind: "loss", drops: (_, random) => random < 0.1, toleranceS: 5, about: "" },
  { kind: "tcp", drops: ({ protocol }) => protocol === "tcp", toleranceS: 75, about: "about " },
  { kind: "new-flows", drops: ({ isNewFlow }) => isNewFlow, toleranceS: 10, about: "" },
  { kind: "some-paths", drops: ({ sourcePort }) => sourcePort % 4 === 0, toleranceS: 15, about: "" },
];

test.each(
  sampled(
    CASES.map((one, index) => ({ seed: index + 1, ...one })),
    5,
  ),
)(
  "createIncidents: a node's $kind runs from its first bad probe to its first good one, with seed $seed",
  async ({ seed, kind, drops, toleranceS, about }) => {
    const zone = new LossyZone({ seed, sizes: [2, 2, 2], isLabelled: true });
    await zone.start();
    const { network } = zone;
    const { time } = network;
    await time.pass(seed * 37_000);
    const startMs = time.nowMs();
    network.impairment = (packet) =>
      [packet.from, packet.to].includes(4) && drops(packet, network.random()) ? undefined : 0;
    await time.pass(LASTS_S * 1_000);
    network.impairment = () => 0;
    await time.pass(240_000);
    zone.stop();

    const resolved = zone.messages.at(-1);
    expect(resolved).toMatchObject({ status: "resolved", finding: { kind, nodes: ["host-4"] } });
    expect(resolved?.text).toMatch(
      new RegExp(`for ${about}\\d.*\\nIt began at ${about}\\d.* and ended at ${about}\\d`),
    );
    const { ended } = clusterHealthOf({ nodes: zone.views(), silent: [], nowMs: time.nowMs() });
    const signed = ended.find(({ finding }) => finding.kind === kind && finding.scope === "host");
    for (const { sinceMs, untilMs } of [resolved?.finding, signed] as { sinceMs: number; untilMs: number }[]) {
      const errorsS = [(sinceMs - startMs) / 1_000, (untilMs - startMs) / 1_000 - LASTS_S];
      expect(errorsS.filter((errorS) => Math.abs(errorS) > toleranceS)).toEqual([]);
    }
  },
  120_000,
);
