import type { KnownPeers } from "../../../../../src/sidecar/probe/peers/known-peers.js";
import { ReachHistory } from "../../../../../src/sidecar/probe/links/reach-history.js";
import { SignedLinks } from "../../../../../src/sidecar/probe/links/signed-links.js";
import { NOW_MS } from "../../../../harness/records.js";
import { manualClock } from "../../../../harness/manual-clock.js";

/** Sets up a node without peers whose prober has not reported yet, as after a crash of its worker. */
function bench() {
  const clock = manualClock(NOW_MS);
  const world = { writeError: undefined as Error | undefined, evaluations: 0 };
  const diskResults: unknown[] = [];
  const links = new SignedLinks(
    {
      prober: { report: undefined, reach: new ReachHistory() },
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
    { linked: new Set(), dead: new Set() } as unknown as KnownPeers,
  );
  return { links, world, clock, diskResults };
}

describe("SignedLinks", () => {
  test("signs no link and no summary while the prober has no report", () => {
    const { links } = bench();
    expect([links.linkReports(), links.summary()]).toEqual([[], undefined]);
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
