/** What a good verdict rests on, and what follows from that. It claims nothing that was not tested. */
import type { Tested } from "../../../beacon/diagnosis/tested.js";
import { bytesText, percentText, timeText } from "../../../beacon/diagnosis/wording.js";
import { counted } from "../../terminal/wording.js";

/** A round trip that is this long slows most programs down, also if it is the usual one. */
const FAR_US = 20_000;

/** `Tested: loss above 0.5 %, 1,500 bytes, 32 paths, TCP. Slowest link: 0.7 ms, node-2 to node-3.` */
export function basisText({ maxLossRatio, unscanned, packetBytes, paths, tcp, slowest }: Tested): string {
  const scanned =
    packetBytes === undefined
      ? []
      : [`packets of ${bytesText(packetBytes)}`, `${paths} paths`, ...(tcp ? ["TCP"] : [])];
  const gap = packetBytes === undefined ? "" : ` on ${counted(unscanned, "link")}`;
  return [
    `Tested: ${[`loss above ${percentText(maxLossRatio)}`, ...scanned].join(", ")}.`,
    ...(unscanned > 0 ? [`Not tested${gap}: large packets, paths, TCP.`] : tcp ? [] : ["Not tested: TCP."]),
    ...(slowest ? [`Slowest link: ${timeText(slowest.rttUs)}, ${slowest.from} to ${slowest.to}.`] : []),
  ].join(" ");
}

export function goodAdvice({ unscanned, tcp, slowest }: Tested): string {
  if (slowest !== undefined && slowest.rttUs >= FAR_US)
    return `Something is slow? Nothing has changed, but ${slowest.from} and ${slowest.to} are ${timeText(slowest.rttUs)} apart.`;
  return unscanned === 0 && tcp
    ? "Something is slow? It is not the network between these hosts."
    : "Something is slow? It is not loss or latency between these hosts.";
}
