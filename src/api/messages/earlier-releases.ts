/** Converts the figures of `hypercore probe --scan` for commands and sidecars of release 0.3. */
import type { ibrl } from "../../proto/messages.js";
import type { ScanFigures } from "../../sidecar/probe/scan/on-demand-scan.js";

/** A scan of release 0.3 consists of rounds, each with one probe on the regular flow and one on each of these flows. */
const RELEASE_0_3_NEW_FLOWS = 32;
/** Release 0.3 judges a scan by these thresholds. */
const RELEASE_0_3_SCAN = { badLossRatio: 0.0075, minLostProbes: 5, minRounds: 3 };

type ScanRounds = Pick<ibrl.v1.ScanFigures.$Properties, "rounds" | "replies">;
type ScanCounts = Pick<ScanFigures, "sent" | "lost" | "newFlows" | "answeredNewFlows" | "isLossy" | "blocksNewFlows">;

/** Counts and judges the rounds that a sidecar of release 0.3 reports. */
export function fromRelease03ScanRounds(figures: ScanRounds): ScanCounts {
  const { badLossRatio, minLostProbes, minRounds } = RELEASE_0_3_SCAN;
  const replies = figures.replies ?? [];
  const [regular = 0, ...ofNewFlows] = replies;
  const sent = (figures.rounds ?? 0) * replies.length;
  const lost = replies.reduce((left, count) => left - count, sent);
  const answeredNewFlows = ofNewFlows.filter((count) => count > 0).length;
  return {
    sent,
    lost,
    newFlows: ofNewFlows.length,
    answeredNewFlows,
    isLossy: lost >= minLostProbes && lost / sent >= badLossRatio,
    blocksNewFlows: answeredNewFlows === 0 && regular >= minRounds,
  };
}

/**
 * Expresses a scan as the nearest number of whole rounds with the same loss, which is all that a command of release 0.3
 * reads. A failed scan gets at least as many rounds as that command needs to report the failure.
 */
export function toRelease03ScanRounds({ sent, lost, blocksNewFlows }: ScanCounts): ScanRounds {
  const flows = RELEASE_0_3_NEW_FLOWS + 1;
  const minRounds = blocksNewFlows || (sent > 0 && lost === sent) ? RELEASE_0_3_SCAN.minRounds : 0;
  const rounds = Math.max(minRounds, Math.round(sent / flows));
  const received = Math.round(rounds * flows * (1 - lost / Math.max(1, sent)));
  const replies = Array.from({ length: flows }, (_, flow) => {
    if (blocksNewFlows) return flow === 0 ? rounds : 0;
    return Math.floor((received + flows - 1 - flow) / flows);
  });
  return { rounds, replies };
}
