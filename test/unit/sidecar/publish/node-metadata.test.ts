import type { Beacon } from "../../../../src/beacon/records/record.js";
import { Backoff } from "../../../../src/runtime/limits/backoff.js";
import type { NetworkState } from "../../../../src/beacon/records/consul-documents.js";
import type { OwnNetworkDiagnosis } from "../../../../src/sidecar/view/own-diagnosis.js";
import { toNodeMeta, NodeMetadataWriter } from "../../../../src/sidecar/publish/node-metadata.js";
import type { SignedRecords } from "../../../../src/sidecar/self/self.js";
import type { NodeMeta } from "../../../../src/agents/nomad/api.js";
import { STUCK_SYSTEM_JOB } from "../../../harness/stuck-jobs.js";

const BEACON: Beacon = {
  node: "node-1",
  datacenter: "dc1",
  epoch: 1,
  sequence: 1,
  issuedAtMs: 0,
  validityMs: 300_000,
  capabilities: [],
  latency: { us: 1_234, source: "measured" },
  lossRatio: 0.023,
  queueDepth: 0,
  priceMicroUsdPerGb: 10_000,
  bandwidthLimitKbit: 940_000,
  bandwidthUsedKbit: 500,
  bandwidthPromisedKbit: 200_000,
};
const ALL_GONE = Object.fromEntries(
  [
    "state",
    "latency_ms",
    "jitter_ms",
    "packet_loss",
    "queue_depth",
    "price_per_gb",
    "price_set",
    "bandwidth_mbit",
    "bandwidth_free_mbit",
  ].map((name) => [`unique.ibrl.${name}`, null]),
);

/** Offers one beacon per period, and returns what was written after each. */
async function offerEach(
  beacons: readonly (Beacon | undefined)[],
  {
    absent = false,
    broken = false,
    everyMs = 1_000,
    lostAt = -1,
    held = { from: 0, to: 0 },
    states = [] as (NetworkState | undefined)[],
  } = {},
) {
  const written: [number, string, NodeMeta][] = [];
  const told: string[] = [];
  const checkedAt: number[] = [];
  const ending = new AbortController();
  let at = 0;
  const metadata = new NodeMetadataWriter({
    get: async () => {
      const [writtenAt = 0, , meta = {}] = written.at(-1) ?? [];
      const kept = writtenAt < lostAt && lostAt <= at ? [] : Object.entries(meta);
      return new Map(kept.flatMap(([key, value]) => (value === null ? [] : [[key, value]])));
    },
    holdsOn: async () => {
      checkedAt.push(at);
      const client = { id: "n1", name: "node-1", pool: "default", datacenter: "dc1" };
      return held.from <= at && at < held.to ? [{ job: STUCK_SYSTEM_JOB, clients: [client] }] : [];
    },
    set: (id, meta) => {
      if (broken) return Promise.reject(new Error("no"));
      written.push([at, id, meta]);
      return Promise.resolve();
    },
    self: {
      nomadNode: absent ? undefined : "n1",
      get records() {
        const beacon = beacons[at];
        return beacon === undefined ? undefined : ({ beacon: { record: beacon } } as SignedRecords);
      },
      cadence: { publishIntervalMs: 100_000, writesPerS: 1, writeBurst: 2 },
    },
    diagnosis: {
      get current() {
        return { state: states[at] } as OwnNetworkDiagnosis;
      },
    },
    clock: { monoMs: () => at * everyMs },
    random: () => 0,
    backoff: new Backoff(() => 0.5),
    observer: (outcome) => told.push(outcome),
  });
  for (; at < beacons.length; at += 1) await metadata.offer(ending.signal);
  return { metadata, written, told, checkedAt };
}

describe("NodeMetadataWriter", () => {
  test("writes values in the units of listings, and deletes unknown and estimated ones", async () => {
    const values = {
      "unique.ibrl.state": null,
      "unique.ibrl.latency_ms": "1.234",
      "unique.ibrl.jitter_ms": null,
      "unique.ibrl.packet_loss": "2.3",
      "unique.ibrl.queue_depth": "0",
      "unique.ibrl.price_per_gb": "0.01",
      "unique.ibrl.price_set": "true",
      "unique.ibrl.bandwidth_mbit": "940",
      "unique.ibrl.bandwidth_free_mbit": "739.5",
    };
    expect((await offerEach([BEACON])).written).toEqual([[0, "n1", values]]);
    expect((await offerEach([{ ...BEACON, latency: { us: 1_234, source: "estimated" } }])).written).toEqual([
      [0, "n1", { ...values, "unique.ibrl.latency_ms": null }],
    ]);
    expect(toNodeMeta({ ...BEACON, isDefaultPrice: true })).toEqual({ ...values, "unique.ibrl.price_set": "false" });
    expect(toNodeMeta(undefined)).toEqual(ALL_GONE);
  });

  test("writes nothing to a held client, and asks again once per publish interval", async () => {
    const beacons = Array.from({ length: 400 }, () => BEACON);
    const { written, checkedAt } = await offerEach(beacons, { held: { from: 0, to: 250 } });
    expect([written.map(([second]) => second), checkedAt]).toEqual([[300], [0, 100, 200, 300]]);
  });

  test("leaves its metadata on a held client at shutdown", async () => {
    const { metadata, written } = await offerEach([BEACON], { held: { from: 1, to: Infinity } });
    await metadata.remove();
    expect(written).toHaveLength(1);
  });

  test("writes after 10 s outside the deadband, and at once for a new price", async () => {
    const at = (second: number): Beacon => ({
      ...BEACON,
      latency: { us: 1_234 + (second % 2) * 400, source: "measured" },
      ...(second >= 20 ? { latency: { us: 9_000, source: "measured" } } : {}),
      ...(second >= 40 ? { priceMicroUsdPerGb: 1 } : {}),
    });
    const { written } = await offerEach(Array.from({ length: 145 }, (_, second) => at(second)));
    expect(written.map(([second]) => second)).toEqual([0, 30, 40]);
  });

  test("only compares at rest, and restores keys that Nomad has lost", async () => {
    const noisy = Array.from({ length: 6 }, (_, i) => ({ ...BEACON, jitterUs: 100 + 70 * i, bandwidthUsedKbit: i }));
    const { told } = await offerEach(noisy, { everyMs: 100_000, lostAt: 3 });
    expect(told).toEqual(["written", "unchanged", "unchanged", "written", "unchanged", "unchanged"]);
  });

  test.each<[string, (step: number) => Partial<Beacon>]>([
    ["a latency that creeps up", (step) => ({ latency: { us: 1_000 + 200 * step, source: "measured" } })],
    ["the end of a small loss", (step) => ({ lossRatio: step < 3 ? 0.015 : 0 })],
  ])("writes %s, although no single step leaves the deadband", async (_, valuesAt) => {
    const beacons = Array.from({ length: 5 }, (__, step) => ({ ...BEACON, ...valuesAt(step) }));
    expect((await offerEach(beacons, { everyMs: 100_000 })).written.map(([step]) => step)).toEqual([0, 3]);
  });

  test("stays within the write budget if a value changes constantly", async () => {
    const { written, told } = await offerEach(
      Array.from({ length: 80 }, (_, beat) => ({ ...BEACON, priceMicroUsdPerGb: beat })),
      { everyMs: 250 },
    );
    expect(written.length).toBeGreaterThan(18);
    expect(written.length).toBeLessThanOrEqual(23); // The budget for 20 s is one write per second plus a burst of three.
    expect(told.filter((outcome) => outcome !== "written")).toEqual(
      Array.from({ length: 80 - written.length }, () => "deferred"),
    );
  });

  test("deletes all keys on removal, and does nothing if it never wrote any", async () => {
    const { metadata, written, told } = await offerEach([BEACON]);
    await metadata.remove();
    expect(written[1]).toEqual([1, "n1", ALL_GONE]);
    expect(told).toEqual(["written", "removed"]);
    for (const none of [await offerEach([BEACON], { absent: true }), await offerEach([undefined])]) {
      await none.metadata.remove();
      expect(none.written).toEqual([]);
    }
  });

  test("reports a failed write, retries after the backoff, and still deletes the keys on removal", async () => {
    const { metadata, told } = await offerEach([BEACON, BEACON, BEACON], { broken: true });
    await metadata.remove();
    expect(told).toEqual(["failed", "failed", "failed", "failed"]);
  });

  test("writes a new network state at once, although no value changed", async () => {
    const states = [undefined, "good", "good", "bad", "bad", "good"] as const;
    const { written } = await offerEach(
      states.map(() => BEACON),
      { states: [...states] },
    );
    expect(written.map(([at, , meta]) => [at, meta["unique.ibrl.state"]])).toEqual([
      [0, null],
      [1, "good"],
      [3, "bad"],
      [5, "good"],
    ]);
  });
});
