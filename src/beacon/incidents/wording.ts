/** Puts faults and incidents into words for all outputs. Pure. */
import { type FindingKind, KINDS } from "../diagnosis/kinds.js";
import { isInterruption, type NodeCondition, type Fault } from "../diagnosis/summary/faults.js";
import {
  aboutText,
  busyNodeOf,
  causeWordsOf,
  findingText,
  linkIssueText,
  locationText,
  subjectText,
} from "../diagnosis/wording.js";
import { timeText } from "../../base/text/figure-text.js";
import { formatDuration, formatTimeSpan } from "../../base/text/time-text.js";
import type { Incident } from "./incident.js";

/** Returns what is wrong with `count` unresponsive nodes, as `now` and `past` clauses, and the sentence that cures it. */
export function conditionWords(condition: NodeCondition, names: string, count = 1) {
  const [s, is, does] = count === 1 ? ["", "is", "does"] : ["s", "are", "do"];
  return {
    down: {
      now: `${names} ${is} down`,
      past: `${names} was down`,
      cure: `Start ${names}. If ${count === 1 ? "it is" : "they are"} up, check the network there.`,
    },
    "cut-off": {
      now: `${names} ${is} cut off`,
      past: `${names} was cut off`,
      cure: `Check the network path to ${names}, then anything that the unreachable nodes share, such as power.`,
    },
    silent: {
      now: `${names} ${does} not answer`,
      past: `${names} did not answer`,
      cure: `Check ${names}, and the network in between.`,
    },
    "sidecar-down": {
      now: `The sidecar${s} on ${names} ${is} down`,
      past: `The sidecar on ${names} was down`,
      cure:
        `Start the sidecar${s} on ${names}. ` +
        `If Nomad has not placed ${count === 1 ? "it" : "them"}, run \`nomad job eval hypercore-ibrl\`. ` +
        `If ${count === 1 ? "it" : "one"} is running, its log shows why it cannot reach its Consul agent. ` +
        "If you use `hypercore install`, run it again to renew the sidecars' CAs and tokens.",
    },
    "gossip-lost": {
      now: `Consul reports ${names} as failed, but ${count === 1 ? "its agent is" : "their agents are"} running`,
      past: `Consul reported the running agent on ${names} as failed`,
      cure:
        `Either a firewall blocks the gossip port (8301 by default) of ${names}, or the gossip key differs. ` +
        "To find out which, run `hypercore doctor` with the gossip key.",
    },
    "agent-down": {
      now: `The Consul agent${s} on ${names} ${is} down`,
      past: `The Consul agent on ${names} was down`,
      cure: `Start the agent${s} on ${names}. The node itself is reachable.`,
    },
  }[condition];
}

/** Returns a sentence such as `node-3 loses packets.` or `node-3 is down.` */
export function faultText({ finding, condition }: Fault): string {
  return condition === undefined || causeWordsOf(finding) !== undefined
    ? findingText(finding)
    : `${conditionWords(condition, locationText(finding)).now}.`;
}

/** Returns the `kind` that JSON outputs give a fault. */
export function listedKindOf({ finding, condition }: Fault): FindingKind | "agent-down" | "sidecar-down" {
  if (condition === "gossip-lost") return "consul-port";
  return condition === "agent-down" || condition === "sidecar-down" ? condition : finding.kind;
}

/** Works like faultText() while the fault lasts, and then returns a sentence like `node-3 was down for 9 min.` */
export function incidentText(fault: Fault & Partial<Incident>): string {
  const { finding, sinceMs, untilMs, isCutShort, occurrences = 1 } = fault;
  if (sinceMs === undefined || untilMs === undefined) return faultText(fault);
  const time = `${isCutShort ? "at least " : aboutText(finding)}${formatTimeSpan(untilMs - sinceMs)}`;
  const usual = finding.worst?.becameUsual ? ", which now counts as normal" : "";
  return `${pastClause(fault)} ${occurrences > 1 ? `${occurrences} times in` : "for"} ${time}${usual}.`;
}

/**
 * Works like incidentText(), and adds a sentence such as `Measured: 12 % loss.` if the fault has figures. They are no maximum,
 * because a view can have shown a higher estimate for a while.
 */
export function textWithWorst(incident: Incident): string {
  const worst = worstText(incident);
  return `${incidentText(incident)}${worst === "" ? "" : ` Measured: ${worst}.`}`;
}

export function worstText({ finding: { worst, hint } }: Fault): string {
  if (worst === undefined && hint?.type === "starved") return `one packet in 20 waited ${timeText(hint.p95Us)} or more`;
  return worst === undefined || worst.kind === "no-answer" ? "" : linkIssueText(worst);
}

/** Returns a sentence such as `node-7 is a host of orders.`, unless faultText() says that already. */
export function serviceText({ finding, service }: Fault): string | undefined {
  const isSaid = finding.hint?.type === "target-host";
  return service === undefined || isSaid ? undefined : `${locationText(finding)} is a host of ${service}.`;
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

function pastClause({ finding, condition }: Fault): string {
  const subject = subjectText(finding);
  const ofCause = causeWordsOf(finding);
  if (ofCause !== undefined) return ofCause.past;
  if (condition !== undefined) return conditionWords(condition, subject).past;
  if (isInterruption({ finding })) return `${subject} was interrupted`;
  return `${subject} ${busyNodeOf(finding) === undefined ? KINDS[finding.kind].words.past : "was busy"}`;
}
