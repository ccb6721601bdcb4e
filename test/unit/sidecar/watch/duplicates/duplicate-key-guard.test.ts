/** If two processes share a key, both must notice it and exactly one must keep publishing. */
import { pinKey } from "../../../../../src/beacon/records/consul-documents.js";
import { verifyEvidence, type Contradiction } from "../../../../../src/beacon/trust/evidence.js";
import { DuplicateKeyGuard } from "../../../../../src/sidecar/watch/duplicates/duplicate-key-guard.js";
import { identity, NOW_MS, verifiedBeacon } from "../../../../harness/records.js";
import { keyHex } from "../../../../harness/rotations.js";
import { consulRead } from "../../../../harness/consul-reads.js";

const { signal } = new AbortController();

/** Simulates a sidecar process that signs beacons and receives them. */
class Process {
  readonly told: string[] = [];
  readonly kept: Contradiction[] = [];
  readonly said: ReturnType<typeof verifiedBeacon>[] = [];
  sequence = 0;
  readonly self: ConstructorParameters<typeof DuplicateKeyGuard>[0]["self"] & { steppedDown: boolean };
  readonly guard: DuplicateKeyGuard;

  constructor(
    epoch: number,
    /** The process starts at this wall-clock time. */
    public wallMs: number,
    readonly node = "n1",
    random = 0.5,
    pins: Record<string, string> = {},
  ) {
    const counter = {
      epoch,
      raiseAbove: (above: number) => {
        counter.epoch = above + 1;
        this.sequence = 0;
        return true;
      },
    };
    const problems = {
      set: (name: string, detail: string | undefined) =>
        void (this.self.steppedDown = name === "other-process" && detail !== undefined),
    };
    this.self = { key: keyHex(1), steppedDown: false, epoch: counter, problems };
    this.guard = new DuplicateKeyGuard({
      consul: {
        kvGet: async (key) => {
          const modifyIndex = pins[key];
          if (modifyIndex === "down") throw new Error("no leader");
          return consulRead(modifyIndex === undefined ? null : { key, value: Buffer.from(keyHex(1)), modifyIndex });
        },
      },
      random: () => random,
      self: this.self,
      copied: { findOriginal: async () => undefined },
      keepEvidence: (found) => this.kept.push(found),
      onDuplicateKey: (outcome) => void this.told.push(outcome),
      clock: { nowMs: () => this.wallMs, monoMs: () => 0 },
    });
  }

  async beat(atMs: number): Promise<void> {
    if (this.self.steppedDown) return;
    this.sequence += 1;
    const beacon = verifiedBeacon(
      {
        node: this.node,
        epoch: this.self.epoch.epoch,
        sequence: this.sequence,
        issuedAtMs: atMs,
        queueDepth: Math.round(1_000 * this.said.length + this.self.epoch.epoch),
      },
      identity(1),
    );
    this.said.push(beacon);
    await this.guard.checkOwnBeacon(beacon, signal);
  }
}

/** Ticks both processes alternately. Each receives all beacons of both. */
async function runBoth(a: Process, b: Process, periods: number): Promise<void> {
  for (let i = 1; i <= periods; i += 1) {
    for (const [offset, one] of [a, b].entries()) {
      await one.beat(NOW_MS + i * 1_000 + offset * 300);
      for (const each of [a, b]) for (const record of [...a.said, ...b.said]) each.guard.observe(record);
    }
  }
}

const proven = (of: Process): boolean[] => [...new Set(of.kept.map((found) => verifyEvidence(found).ok))];

describe("DuplicateKeyGuard", () => {
  test("makes the earlier process step down within three periods, and both keep evidence", async () => {
    const [earlier, later] = [new Process(5, NOW_MS - 60_000), new Process(6, NOW_MS)];
    await runBoth(earlier, later, 3);
    expect([earlier.told, later.told]).toEqual([["steps-down"], ["stays"]]);
    expect([earlier.self.steppedDown, later.self.steppedDown]).toEqual([true, false]);
    expect([proven(earlier), proven(later)]).toEqual([[true], [true]]);
    const silent = earlier.said.length;
    await runBoth(earlier, later, 3);
    expect([earlier.said.length, later.told]).toEqual([silent, ["stays"]]);
  });

  test("breaks a tie of epochs by a random step, so that one process steps down", async () => {
    const [a, b] = [new Process(6, NOW_MS, "n1", 0.1), new Process(6, NOW_MS, "n1", 0.9)];
    await runBoth(a, b, 4);
    expect([a.self.steppedDown, b.self.steppedDown]).toEqual([true, false]);
    expect(a.said.filter(({ record }) => record.epoch === b.self.epoch.epoch)).toEqual([]);
    expect([...proven(a), ...proven(b)]).not.toContain(false);
    expect(b.kept.length).toBeGreaterThan(0);
  });

  test("keeps the node that was pinned first if two nodes share a key, whatever the epochs", async () => {
    const pins = { [pinKey("dc1", "n1")]: "10", [pinKey("dc1", "n2")]: "99" };
    const [first, clone] = [new Process(5, NOW_MS, "n1", 0.5, pins), new Process(50, NOW_MS, "n2", 0.5, pins)];
    await runBoth(first, clone, 3);
    expect([first.told, clone.told]).toEqual([["stays"], ["steps-down"]]);
    expect([...proven(first), ...proven(clone)]).not.toContain(false);
  });

  test("lets nobody step down while the pins cannot be read, and retries", async () => {
    const pins: Record<string, string> = { [pinKey("dc1", "n1")]: "down", [pinKey("dc1", "n2")]: "99" };
    const [first, clone] = [new Process(5, NOW_MS, "n1", 0.5, pins), new Process(50, NOW_MS, "n2", 0.5, pins)];
    await runBoth(first, clone, 2);
    expect([first.told, clone.told]).toEqual([[], []]);
    pins[pinKey("dc1", "n1")] = "10";
    await runBoth(first, clone, 2);
    expect([first.told, clone.told]).toEqual([["stays"], ["steps-down"]]);
  });

  test("detects a duplicate even if the clock was ahead at startup", async () => {
    const [earlier, later] = [new Process(5, NOW_MS + 86_400_000), new Process(6, NOW_MS)];
    earlier.wallMs = NOW_MS;
    await runBoth(earlier, later, 3);
    expect([earlier.told, later.told]).toEqual([["steps-down"], ["stays"]]);
  });

  test("ignores its own beacons, those from before its restart, and those of other keys", async () => {
    const now = new Process(6, NOW_MS);
    await now.beat(NOW_MS + 1_000);
    for (const heard of [
      ...now.said,
      verifiedBeacon({ node: "n1", epoch: 5, issuedAtMs: NOW_MS - 1 }, identity(1)),
      verifiedBeacon({ node: "n1", epoch: 500, issuedAtMs: NOW_MS - 1 }, identity(1)),
      verifiedBeacon({ node: "n1", epoch: 500, issuedAtMs: NOW_MS + 9 }, identity(2)),
    ])
      now.guard.observe(heard);
    await now.beat(NOW_MS + 2_000);
    expect([now.told, now.kept, now.self.steppedDown]).toEqual([[], [], false]);
  });

  test("keeps the only node for which the key is pinned", async () => {
    const pins = { [pinKey("dc1", "n1")]: "10" };
    const [pinned, clone] = [new Process(5, NOW_MS, "n1", 0.5, pins), new Process(50, NOW_MS, "n2", 0.5, pins)];
    await runBoth(pinned, clone, 3);
    expect([pinned.told, clone.told]).toEqual([["stays"], ["steps-down"]]);
  });
});
