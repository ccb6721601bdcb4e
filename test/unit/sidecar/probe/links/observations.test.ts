/** Tests the rotation in which a node observes others, and which nodes observe which. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { isSampledObserver, OBSERVERS_PER_NODE, observerSeeds } from "../../../../../src/beacon/quality/draw.js";
import { readObservations, writeObservations } from "../../../../../src/sidecar/disk/observation-file.js";
import { Observations } from "../../../../../src/sidecar/probe/links/observations.js";
import { NOW_MS } from "../../../../harness/records.js";
import { tempDir } from "../../../../harness/temp-dir.js";

const names = Array.from({ length: 14 }, (_, i) => `node-${String.fromCharCode(97 + i)}`);
const others = names.filter((name) => name !== "node-e");

describe("Observations", () => {
  test("rotates through all peers from the node's own name on, and takes a new peer first", () => {
    const observations = new Observations();
    const choose = (slot: number, of = others) =>
      observations
        .choose("node-e", slot, of)
        .map((name) => name.slice(-1))
        .join("");
    expect([1, 1, 2, 3].map((slot) => choose(slot))).toEqual(["fghi", "fghi", "jklm", "nabc"]);
    expect(choose(4, [...others, "node-x"])).toBe("xdfg");
    expect(choose(5)).toBe("hijk");
  });

  test("keeps each peer's last score for an hour and across a restart, and omits linked peers", () => {
    const observations = new Observations();
    const [a = "", b = "", c = ""] = others;
    for (const [peer, score] of [
      [c, 3],
      [a, 1],
      [b, 2],
      [a, 4],
    ] as const)
      observations.record(peer, 1, score);
    expect(observations.list(new Set([b]))).toEqual([
      { peer: a, scorePpm: 4 },
      { peer: c, scorePpm: 3 },
    ]);
    observations.record(b, 2, 5);
    // A score from a new link does not replace an earlier one. Without an earlier one, it counts after a restart.
    for (const peer of [b, others[3] ?? ""]) observations.record(peer, 1, 6, true);
    expect(observations.list(new Set()).map(({ scorePpm }) => scorePpm)).toEqual([4, 5, 3]);
    const restarted = new Observations(observations.all());
    expect(restarted.list(new Set()).map(({ scorePpm }) => scorePpm)).toEqual([4, 5, 3, 6]);
    restarted.choose("node-e", 61, []);
    expect(restarted.list(new Set())).toHaveLength(4);
    restarted.choose("node-e", 62, []);
    expect(restarted.list(new Set())).toEqual([{ peer: b, scorePpm: 5 }]);
  });

  test("probes a peer again at once if its score is dated in the future, and saves no peer without a score", () => {
    const observations = new Observations(
      others.map((peer) => ({ peer, scorePpm: 1, slot: peer === "node-a" ? 500 : 9 })),
    );
    expect(observations.choose("node-e", 10, [...others, "node-x"])).toEqual(["node-x", "node-a", "node-f", "node-g"]);
    expect(observations.all().map(({ peer }) => peer)).toEqual(others);
  });
});

describe("readObservations", () => {
  test("reads what was written, skips invalid entries, and treats a broken file as empty", () => {
    const folder = tempDir("observations-");
    const write = (content: string) => writeFileSync(join(folder, "observations.json"), content, { mode: 0o600 });
    const kept = [{ peer: "node-a", scorePpm: 990_000, atMs: NOW_MS }];
    expect(readObservations(folder).observations).toEqual([]);
    writeObservations(folder, { observations: kept, faults: [] });
    expect(readObservations(folder).observations).toEqual(kept);
    write(
      JSON.stringify({
        v: 1,
        observations: [
          ...kept,
          null,
          { ...kept[0], scorePpm: 1_000_001 },
          { ...kept[0], peer: "no name" },
          { ...kept[0], atMs: "now" },
        ],
      }),
    );
    expect(readObservations(folder).observations).toEqual(kept);
    for (const broken of ["", "{", "null", '{"v":2,"observations":[]}']) {
      write(broken);
      expect(readObservations(folder).observations).toEqual([]);
    }
  });

  test("reads what the detectors remember of each link, and skips a link with an invalid value", () => {
    const folder = tempDir("observations-");
    const times = { sinceMs: NOW_MS, lastSinceMs: NOW_MS, untilMs: NOW_MS + 5_000, lastPeriodMs: 0, downMs: 5_000 };
    const series = { cause: "own", count: 1, ...times } as const;
    const link = { peer: "node-a", watchedSinceMs: NOW_MS, fastest: { usualUs: 300, spreadUs: 40 }, series: [series] };
    const counted = { ...link, counts: { sent: 8_000, lost: 24, atMs: NOW_MS } };
    const invalid = [
      { ...link, watchedSinceMs: -1 },
      { ...link, fastest: { usualUs: 1e12, spreadUs: 0 } },
      { ...link, series: [{ ...series, sinceMs: 0.5 }] },
      { ...link, counts: { sent: -1, lost: 0, atMs: NOW_MS } },
    ];
    writeObservations(folder, { observations: [], faults: [], links: [...invalid, link, counted] });
    expect(readObservations(folder).links).toEqual([link, counted]);
  });
});

describe("isSampledObserver", () => {
  test("selects every observer in a small cluster, and about 100 by the node's seed in a large one", () => {
    expect(isSampledObserver("node-a", "node-b", undefined, OBSERVERS_PER_NODE + 1)).toBe(true);
    expect(isSampledObserver("node-a", "node-b", undefined, OBSERVERS_PER_NODE + 2)).toBe(false);
    const drawn = Array.from({ length: 4_999 }, (_, i) => `node-${String(i)}`).filter((name) =>
      isSampledObserver(name, "node-b", "0011223344556677", 5_000),
    );
    expect(drawn.length).toBeGreaterThan(70);
    expect(drawn.length).toBeLessThan(130);
  });
});

describe("observerSeeds", () => {
  test("derives one seed per day from the secret, and announces the next two hours early", () => {
    const secret = Buffer.alloc(32, 7);
    const hours = Array.from({ length: 72 }, (_, hour) => observerSeeds(secret, NOW_MS + hour * 3_600_000));
    expect(new Set(hours.flat()).size).toBe(4);
    expect(hours.filter((draws) => draws.length === 2)).toHaveLength(6);
    for (const [hour, draws] of hours.entries())
      if (hour > 0) expect([hours[hour - 1]?.[0], hours[hour - 1]?.[1]]).toContain(draws[0]);
    expect(observerSeeds(Buffer.alloc(32, 7), NOW_MS)).toEqual(hours[0]);
    expect(observerSeeds(Buffer.alloc(32, 8), NOW_MS)).not.toEqual(hours[0]);
  });
});
