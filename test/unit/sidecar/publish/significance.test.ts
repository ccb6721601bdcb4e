import type { LinkFault } from "../../../../src/beacon/records/record.js";
import { beaconChangeDetector, hasStateChanged } from "../../../../src/sidecar/publish/significance.js";
import { beacon, NOW_MS, state, workload } from "../../../harness/records.js";
import { proofReference } from "../../../harness/workload-parts.js";

const at = (us: number) => beacon({ latency: { us, source: "measured" } });

describe("beaconChangeDetector", () => {
  test("reports a number only after ten seconds outside its deadband", () => {
    const moved = beaconChangeDetector();
    const before = at(10_000);
    expect(moved(before, at(12_100), 0)).toBe(false);
    expect(moved(before, at(12_100), 9_999)).toBe(false);
    expect(moved(before, at(12_100), 10_000)).toBe(true);
  });

  test("ignores a latency within 20 % or half a millisecond, however long it lasts", () => {
    const moved = beaconChangeDetector();
    for (let s = 0; s < 100; s += 5) expect(moved(at(10_000), at(12_000), s * 1_000)).toBe(false);
    const small = beaconChangeDetector();
    for (let s = 0; s < 100; s += 5) expect(small(at(100), at(600), s * 1_000)).toBe(false);
  });

  test("ignores a flapping latency", () => {
    const moved = beaconChangeDetector();
    for (let s = 0; s < 600; s += 5)
      expect(moved(at(10_000), at(s % 10 === 0 ? 50_000 : 1_000), s * 1_000)).toBe(false);
  });

  test("reports a value that becomes unknown, and keeps reporting until it is written", () => {
    const moved = beaconChangeDetector();
    const { latency: _, ...rest } = beacon();
    expect(moved(beacon(), rest, 0)).toBe(false);
    expect(moved(beacon(), rest, 10_000)).toBe(true);
    expect(moved(beacon(), rest, 15_000)).toBe(true);
    expect(moved(rest, rest, 20_000)).toBe(false);
  });
});

describe("hasStateChanged", () => {
  test("reports a port's first result, its failure and its recovery, but not a dropped test", () => {
    const reached = { peer: "n2", address: "10.0.0.2", port: 20_002 };
    const none = state();
    const open = state({ portTests: [reached] });
    const closed = state({ portTests: [{ ...reached, failure: { what: "blocked", sinceMs: 1 } }] });
    const steps = [none, open, open, closed, closed, open, none];
    const changes = steps.slice(1).map((now, i) => hasStateChanged(steps[i] ?? now, now, 0));
    expect(changes).toEqual([true, false, true, false, true, false]);
  });

  test("reports a new offer, but not which of its ports were reached", () => {
    const portOffer = { address: "10.0.0.1", group: "default/dc1/", sinceMs: 1, hostPort: 20_001 };
    const changes = [{ containerPorts: [25_001] }, { containersClosedSinceMs: 2 }, { reachedPorts: [20_001] }].map(
      (more) => hasStateChanged(state({ portOffer }), state({ portOffer: { ...portOffer, ...more } }), 0),
    );
    expect(changes).toEqual([true, true, false]);
  });

  test("reports a new cause or busy period, but no rising count or rate", () => {
    const signed = (counter: string, count: number) =>
      state({
        counters: { read: [counter], causes: [{ counter, count, sinceMs: 1, untilMs: count }] },
        busyPeriods: [{ sinceMs: 1, kbit: count, isSending: false }],
      });
    expect(hasStateChanged(signed("crc", 10), signed("crc", 9_000), 0)).toBe(false);
    expect(hasStateChanged(signed("crc", 10), signed("ring", 10), 0)).toBe(true);
    expect(hasStateChanged({ ...signed("crc", 10), busyPeriods: [] }, signed("crc", 10), 0)).toBe(true);
  });

  test("reports a link's first measurement or a new session, but not its changing values", () => {
    const report = {
      peerKey: "ab".repeat(32),
      peer: "n2",
      startMs: 0,
      endMs: 1,
      sent: 1,
      received: 0,
      duplicates: 0,
      reordered: 0,
      longestBurst: 1,
    };
    const rtt = { minUs: 1, p50Us: 2, p95Us: 3, p99Us: 4 };
    const exchanges = { session: 1, firstChunk: 0, lastChunk: 0, chunks: new Uint8Array() };
    const none = state();
    const begun = state({ links: [report] });
    const measured = state({ links: [{ ...report, rtt, received: 1 }] });
    const slower = state({ links: [{ ...report, rtt: { ...rtt, p99Us: 900_000 }, received: 1 }] });
    const comparable = state({ links: [{ ...report, rtt, received: 1, outgoing: exchanges }] });
    expect(hasStateChanged(none, begun, 0)).toBe(true);
    expect(hasStateChanged(begun, measured, 0)).toBe(true);
    expect(hasStateChanged(measured, slower, 0)).toBe(false);
    expect(hasStateChanged(slower, comparable, 0)).toBe(true);
    const anew = { ...exchanges, session: 2 };
    expect(hasStateChanged(comparable, state({ links: [{ ...report, rtt, received: 1, outgoing: anew }] }), 0)).toBe(
      true,
    );
    const links = Array.from({ length: 9 }, (_, i) => ({
      ...report,
      peer: `peer-${String(i)}`,
      peerKey: String(i).repeat(64),
      rtt,
      received: 1,
      outgoing: exchanges,
    }));
    expect(hasStateChanged(state({ links: links.slice(0, 7) }), state({ links: links.slice(0, 8) }), 0)).toBe(true);
    // The node has all its links, so a further one waits until the last record is a minute old.
    const full = state({ links: links.slice(0, 8) });
    const later = (ms: number) => state({ links: links.slice(1), issuedAtMs: full.issuedAtMs + ms });
    expect(hasStateChanged(full, later(59_000), 0)).toBe(false);
    expect(hasStateChanged(full, later(60_000), 0)).toBe(true);
    expect(hasStateChanged(full, { ...full, issuedAtMs: full.issuedAtMs + 60_000 }, 0)).toBe(false);
  });

  test("reports a link fault that begins or ends, but not one that worsens or whose link is dropped", () => {
    const links = Array.from({ length: 9 }, (_, i) => ({
      peerKey: String(i).repeat(64),
      peer: `peer-${String(i)}`,
      startMs: 0,
      endMs: 1,
      sent: 1,
      received: 1,
      duplicates: 0,
      reordered: 0,
      longestBurst: 0,
      outgoing: { session: 1, firstChunk: 0, lastChunk: 0, chunks: new Uint8Array() },
      faults: [] as LinkFault[],
    }));
    const withFaults = (...faults: LinkFault[]) =>
      state({ links: links.map((report, i) => (i === 3 ? { ...report, faults } : report)) });
    const loss: LinkFault = { what: "loss", sinceMs: 5, lossRatio: 0.1 };
    const good = withFaults();
    expect(hasStateChanged(good, withFaults(loss), 0)).toBe(true);
    expect(hasStateChanged(withFaults(loss), withFaults({ ...loss, lossRatio: 0.9 }), 0)).toBe(false);
    expect(hasStateChanged(withFaults(loss), withFaults({ what: "no-answer", sinceMs: 9 }, loss), 0)).toBe(true);
    expect(hasStateChanged(withFaults(loss), withFaults({ ...loss, untilMs: 10 }), 0)).toBe(true);
    expect(hasStateChanged(good, withFaults({ ...loss, untilMs: 10 }), 0)).toBe(false);
    expect(hasStateChanged(withFaults(loss), state({ links: links.slice(4) }), 0)).toBe(false);
  });

  test("counts a peer that becomes unresponsive or replies again", () => {
    const withFault = (end: { untilMs?: number }) =>
      state({ otherFaults: [{ peer: "b", fault: { what: "no-answer", sinceMs: 1, ...end } }] });
    const [unresponsive, recovered] = [withFault({}), withFault({ untilMs: 2 })];
    expect(hasStateChanged(state(), unresponsive, 0)).toBe(true);
    expect(hasStateChanged(unresponsive, unresponsive, 0)).toBe(false);
    expect(hasStateChanged(unresponsive, recovered, 0)).toBe(true);
  });
});

describe("beaconChangeDetector and hasStateChanged", () => {
  test("report at once a record that was signed with a wrong clock", () => {
    for (const [aheadMs, isReplaced] of [
      [3 * 3_600_000, true],
      [1, true],
      [-3 * 3_600_000, true],
      [-100_000, false],
    ] as const) {
      const issuedAtMs = NOW_MS + aheadMs;
      expect(hasStateChanged(state({ issuedAtMs }), state(), 0)).toBe(isReplaced);
      expect(beaconChangeDetector()(beacon({ issuedAtMs }), beacon(), 0)).toBe(isReplaced);
    }
  });

  test("report a change of a field without a deadband at once", () => {
    const moved = beaconChangeDetector();
    expect(moved(beacon(), beacon({ priceMicroUsdPerGb: 10_001 }), 0)).toBe(true);
    expect(moved(beacon(), beacon({ capabilities: ["vm"] }), 0)).toBe(true);
    expect(moved(beacon(), beacon({ bandwidthPromisedKbit: 1 }), 0)).toBe(true);
    expect(hasStateChanged(state(), state({ workloads: [workload(1)] }), 0)).toBe(true);
    const proof = proofReference({ issuedAtMs: 1 });
    expect(
      hasStateChanged(state({ workloads: [workload(1)] }), state({ workloads: [{ ...workload(1), proof }] }), 0),
    ).toBe(false);
    expect(hasStateChanged(state(), state({ epoch: 13, sequence: 1 }), 0)).toBe(false);
  });
});
