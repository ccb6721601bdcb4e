/** Puts incidents into words for all outputs. Pure. */
import { type FindingKind, KINDS } from "../diagnosis/kinds.js";
import type { Place } from "../diagnosis/places.js";
import { busyNodeOf, findingText, locationText, stalledEndOf } from "../diagnosis/wording.js";
import { formatDuration, formatTimeSpan } from "../time-text.js";
import type { Incident, NodeCondition } from "./incident.js";
import type { Fault } from "./observed.js";

/** `NODE` stands for the node's name. */
const CONDITION_WORDS: Readonly<Record<NodeCondition, { now: string; past: string }>> = {
  down: { now: "NODE is down", past: "NODE was down" },
  "cut-off": { now: "NODE is cut off", past: "NODE was cut off" },
  silent: { now: "NODE does not answer", past: "NODE did not answer" },
  "sidecar-down": { now: "The sidecar on NODE is down", past: "The sidecar on NODE was down" },
  "gossip-lost": {
    now: "Consul calls NODE failed, but its agent runs",
    past: "Consul called the running agent on NODE failed",
  },
  "agent-down": { now: "The Consul agent on NODE is down", past: "The Consul agent on NODE was down" },
};

/** Returns a sentence such as `node-3 loses packets.` or `node-3 is down.` */
export function faultText({ finding, condition }: Fault): string {
  return condition === undefined ? findingText(finding) : `${conditionText(condition, "now", finding)}.`;
}

/** Returns the `kind` that JSON outputs give a fault. */
export function listedKindOf({ finding, condition }: Fault): FindingKind | "agent-down" | "sidecar-down" {
  if (condition === "gossip-lost") return "consul-port";
  return condition === "agent-down" || condition === "sidecar-down" ? condition : finding.kind;
}

/** Works like faultText() while the fault lasts, and then returns a sentence like `node-3 was down for 9 min.` */
export function incidentText(incident: Incident): string {
  const { finding, condition, sinceMs, untilMs, isCutShort, occurrences } = incident;
  if (untilMs === undefined) return faultText(incident);
  const busy = busyNodeOf(finding);
  const past = condition ? conditionText(condition, "past", finding) : busy && `${busy} was busy`;
  const what = past ?? `${stalledEndOf(finding) ?? locationText(finding)} ${KINDS[finding.kind].words.past}`;
  const time = `${isCutShort ? "at least " : ""}${formatTimeSpan(untilMs - sinceMs)}`;
  return occurrences > 1 ? `${what} ${occurrences} times in ${time}.` : `${what} for ${time}.`;
}

/** Returns a text such as `14 outages, the last 9 min ago`, or undefined if the fault has not returned. */
export function returnsText(
  { kind, occurrences, lastSinceMs }: { kind: string; occurrences: number; lastSinceMs: number | null },
  nowMs: number,
): string | undefined {
  if (occurrences < 2 || lastSinceMs === null) return undefined;
  const what = kind === "flapping" || kind === "no-answer" ? "outages" : "times";
  return `${occurrences} ${what}, the last ${formatDuration(nowMs - lastSinceMs)} ago`;
}

function conditionText(condition: NodeCondition, tense: "now" | "past", place: Place): string {
  return CONDITION_WORDS[condition][tense].replace("NODE", () => locationText(place));
}
