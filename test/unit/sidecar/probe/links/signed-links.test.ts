import { type ProbeSample, summarizeProbes } from "../../../../../src/beacon/quality/statistics.js";
import type { ProbeReport } from "../../../../../src/sidecar/probe/thread/probe-report.js";
import { NO_ZONES } from "../../../../../src/sidecar/probe/peers/peer-zones.js";
import type { KnownPeers } from "../../../../../src/sidecar/probe/peers/known-peers.js";
import { ReachHistory } from "../../../../../src/sidecar/probe/thread/reach-history.js";
import { SignedLinks } from "../../../../../src/sidecar/probe/links/signed-links.js";
import { NOW_MS } from "../../../../harness/records.js";
import { manualClock } from "../../../../harness/manual-clock.js";

/** Returns a report with one link for each entry, on which all probes or none got a reply. */
function reportOf(replies: readonly boolean[]): ProbeReport {
  const outgoing = replies.map((hasReply, peer) => {
    const samples = Array.from({ length: 30 }, (_, sequence): ProbeSample => {
      const probe = { sequence, sentAtMs: NOW_MS + sequence * 1_000 };
      if (!hasReply) return { outcome: "lost", ...probe };
      return { outcome: "received", rttUs: 300, reflectorSequence: sequence, reordered: false, ...probe };
    });
    return { id: `peer-${peer}`, summary: summarizeProbes(samples, { startMs: NOW_MS, endMs: NOW_MS + 30_000 }) };
  });
  return { outgoing } as unknown as ProbeReport;
}

/** By default, the node has no peers and its prober has not reported yet, as after a crash of its worker. */
function bench(report?: ProbeReport, zones = NO_ZONES) {
  const clock = manualClock(NOW_MS);
  const world = { writeError: undefined as Error | undefined, evaluations: 0 };
  const diskResults: unknown[] = [];
  const links = new SignedLinks(
    {
      prober: { report, reach: new ReachHistory() },
      clock,
      self: { cadence: { publishIntervalMs: 100_000 } },
      peerRecords: { isAlive: () => true },
      intervalMs: 1_000,
      peers: 8,
      baselineOf: () => undefined,
      saved: {
        observations: [],
        faults: [],
        write: () => {
          if (world.writeError !== undefined) throw world.writeError;
        },
      },
      onJudged: () => (world.evaluations += 1),
      diskHealth: { onResult: (error) => diskResults.push(error) },
    },
    {
      linked: new Set(report?.outgoing.map(({ id }) => id)),
      dead: new Set(),
      zones,
      get: (name: string) => ({ name }),
    } as unknown as KnownPeers,
  );
  return { links, world, clock, diskResults };
}

describe("SignedLinks", () => {
  test("keeps its latency while the new links to a zone lack their first probe, but only for 30 s", () => {
    const bounds = { startMs: NOW_MS, endMs: NOW_MS + 1_000 };
    const link = (id: string, rttUs: number) => {
      const probe = {
        outcome: "received",
        sequence: 0,
        sentAtMs: NOW_MS,
        reflectorSequence: 0,
        reordered: false,
      } as const;
      return { id, summary: summarizeProbes([{ ...probe, rttUs }], bounds) };
    };
    const report = { outgoing: [link("a", 50), link("b", 500), link("c", 900)] } as ProbeReport;
    const names = ["a", "b", "c"];
    const byNode = new Map(names.map((name) => [name, name]));
    const { links, clock } = bench(report, {
      own: "a",
      byNode,
      weights: new Map(names.map((name) => [name, 9])),
      mates: [],
    });
    expect(links.summary()).toMatchObject({ latencyUs: 500, zoneLatencyUs: 50 });
    report.outgoing.pop();
    expect(links.summary()?.latencyUs).toBe(500);
    clock.ms += 31_000;
    expect(links.summary()?.latencyUs).toBe(50);
  });

  test("signs no link and no summary while the prober has no report", () => {
    const { links } = bench();
    expect([links.linkReports(), links.summary()]).toEqual([[], undefined]);
  });

  test.each([
    { replies: [false, false], signed: { peersProbed: 2, peersAnswering: 0, lossRatio: 1 } },
    { replies: [true, true, false], signed: { peersProbed: 3, peersAnswering: 2 } },
    { replies: [false], signed: { peersProbed: 1, peersAnswering: 0 } },
  ])("signs $signed despite frequent stalls, if its peers' replies are $replies", ({ replies, signed }) => {
    const { links, clock } = bench(reportOf(replies));
    for (let wakeUp = 0; wakeUp < 60; wakeUp += 1) {
      clock.ms += links.stallMonitor.beginSleep(clock.monoMs()) + (wakeUp % 6 === 0 ? 60 : 0);
      links.stallMonitor.endSleep(clock.monoMs());
    }
    expect(links.stallFields().isTooBusy).toBe(true);
    expect(links.summary()).toEqual(signed);
  });

  test("signs its latency despite frequent stalls, if the kernel stamps its packets", () => {
    const { links, clock } = bench({ ...reportOf([true, true]), hostDelaysUs: [60_000] });
    for (let wakeUp = 0; wakeUp < 60; wakeUp += 1) {
      clock.ms += links.stallMonitor.beginSleep(clock.monoMs()) + 60;
      links.stallMonitor.endSleep(clock.monoMs());
    }
    links.updateFaults();
    expect(links.stallFields()).toMatchObject({ isTooBusy: true, hostDelay: { p50Us: 60_000 } });
    expect(links.summary()).toMatchObject({ latencyUs: 300, lossRatio: 0 });
  });

  test("evaluates the links only once for the same probes", () => {
    const { links, world } = bench();
    links.updateFaults();
    links.updateFaults();
    expect(world.evaluations).toBe(1);
  });

  test("reports a failed write to disk without throwing, and writes again a minute later", () => {
    const { links, world, clock, diskResults } = bench();
    const error = (world.writeError = new Error("ENOSPC"));
    links.advanceSlot();
    world.writeError = undefined;
    clock.ms = 60_000;
    links.advanceSlot();
    expect(diskResults).toEqual([error, undefined]);
  });
});
