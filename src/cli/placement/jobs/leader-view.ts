/** Has the text of `hypercore cluster leader`. */
import { leaderProblemText, noLeaderFix } from "../../../beacon/diagnosis/summary/own-failures.js";
import { pauseText } from "../../../beacon/diagnosis/summary/pause-status.js";
import type { LeaderStatus } from "./leader.js";
import { printable } from "../../terminal/printable.js";

export function leaderText({ leader, problem, pause }: LeaderStatus, nowMs: number): string {
  const lines =
    leader === null
      ? ["There is no placement leader.", problem && leaderProblemText(problem), noLeaderFix(problem ?? undefined)]
      : leaderLines(leader);
  return [...lines, pause && pauseText(pause, nowMs)]
    .filter((line) => line !== null)
    .map((line) => printable(line))
    .join("\n");
}

function leaderLines({ role, node, allocationId }: NonNullable<LeaderStatus["leader"]>): (string | null)[] {
  if (node === null) return [`The placement leader is a ${role}.`];
  return [
    `The placement leader is the ${role} on ${node}.`,
    allocationId && `\`nomad alloc logs -stderr ${allocationId.slice(0, 8)}\` shows its log.`,
  ];
}
