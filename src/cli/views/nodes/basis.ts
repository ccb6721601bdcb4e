/** Describes which tests a "good" verdict is based on, and gives advice that claims no more than those tests show. */
import type { LinkTestSummary } from "../../../beacon/diagnosis/test-coverage.js";
import { bytesText, percentText, timeText } from "../../../beacon/diagnosis/wording.js";
import { pluralize } from "../../terminal/format-values.js";

/** A round-trip time of 20 ms or more slows most programs down, even if it is normal for the link. */
const HIGH_RTT_US = 20_000;

/** Returns a line such as `Tested: loss above 0.5 %, 32 paths, TCP. Slowest link: 0.7 ms, node-2 to node-3.` */
export function testCoverageText({
  maxLossRatio,
  unscanned,
  packetBytes,
  paths,
  tcp,
  slowest,
}: LinkTestSummary): string {
  const scanned =
    packetBytes === undefined
      ? []
      : [`packets of ${bytesText(packetBytes)}`, `${paths} paths`, ...(tcp ? ["TCP"] : [])];
  const gap = packetBytes === undefined ? "" : ` on ${pluralize(unscanned, "link")}`;
  return [
    `Tested: ${[`loss above ${percentText(maxLossRatio)}`, ...scanned].join(", ")}.`,
    ...(unscanned > 0 ? [`Not tested${gap}: large packets, paths, TCP.`] : tcp ? [] : ["Not tested: TCP."]),
    ...(slowest ? [`Slowest link: ${timeText(slowest.rttUs)}, ${slowest.from} to ${slowest.to}.`] : []),
  ].join(" ");
}

export function adviceWhenHealthy({ unscanned, tcp, slowest }: LinkTestSummary): string {
  if (slowest !== undefined && slowest.rttUs >= HIGH_RTT_US)
    return `Something is slow? Nothing has changed, but ${slowest.from} and ${slowest.to} are ${timeText(slowest.rttUs)} apart.`;
  return unscanned === 0 && tcp
    ? "Something is slow? It is not the network between these hosts."
    : "Something is slow? It is not loss or latency between these hosts.";
}
