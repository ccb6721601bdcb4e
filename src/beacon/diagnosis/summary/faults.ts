/**
 * Defines a fault as the terminal, the web UI and the incidents see it, and joins the results of the diagnosis into one
 * list of them. Those results overlap: a node that is down also has a finding, and can flap or be silenced. Pure.
 */
import { omitUndefined } from "../../../base/omit-undefined.js";
import type { Silence } from "../../silence.js";
import type { Finding } from "../findings.js";
import type { LinkIssue } from "../link-issue.js";
import type { SilencedFinding } from "../silences/matching.js";
import { stalledEndOf } from "../wording.js";
import { outageFinding, type UnresponsiveHost } from "./members.js";

/** The ways in which a whole node can be unresponsive, the worst first. */
export const NODE_CONDITIONS = ["down", "cut-off", "silent", "agent-down", "gossip-lost", "sidecar-down"] as const;
export type NodeCondition = (typeof NODE_CONDITIONS)[number];

export interface Fault {
  finding: Finding;
  /** Present if the finding is about an unresponsive node, and no fault of the network explains that. */
  condition?: NodeCondition;
  /** Present while a silence covers the fault. An incident keeps it if the fault ends under it. */
  silence?: Pick<Silence, "id" | "mode" | "reason" | "untilMs">;
  /** The zone of an unresponsive node, if all of it has failed. Only the writer of the incidents sets it. */
  lostZone?: string;
  /** The policy's target that an unresponsive node runs, such as a database. Only the writer sets it. */
  service?: string;
}

export interface PresentFault extends Fault {
  /** The fault belongs to this one node. */
  node?: string;
  /** Consul and the peers say this about the node, if it is unresponsive. */
  lost?: UnresponsiveHost;
  /** The node does not answer at this moment, and its peers know that it flaps. */
  flapping?: Finding;
  /** The fault has begun this many times. Only a reader of the incidents sets it. */
  occurrences?: number;
}

export interface EndedFault extends Fault {
  finding: Finding & { worst: LinkIssue };
  sinceMs: number;
  untilMs: number;
  /** True if the fault still lasted at `untilMs`, when its links were last probed. */
  isCutShort?: true;
}

/** Returns each fault once: the unresponsive nodes, the other findings with the worst first, and the silenced ones. */
export function joinFaults(
  { missed, silenced }: { missed: readonly UnresponsiveHost[]; silenced: readonly SilencedFinding[] },
  findings: readonly Finding[],
  flapping: readonly Finding[],
): PresentFault[] {
  const lostNodes = new Set<string | undefined>(missed.map(({ node }) => node));
  const about = (node: string | undefined, all: readonly Finding[]) => all.find((one) => hostOf(one) === node);
  const loud: PresentFault[] = [
    ...missed.map((lost) => faultOfLostNode(lost, about(lost.node, findings))),
    ...findings
      .filter((finding) => !lostNodes.has(hostOf(finding)))
      .map((finding) => omitUndefined({ finding, node: hostOf(finding) ?? stalledEndOf(finding) })),
  ];
  return [
    ...loud.map((fault) => omitUndefined({ flapping: about(hostOf(fault.finding), flapping), ...fault })),
    ...silenced.map(({ silence: { id, mode, reason, untilMs }, lost, ...finding }) => ({
      silence: omitUndefined({ id, mode, reason, untilMs }),
      ...(lost === undefined ? omitUndefined({ finding, node: hostOf(finding) }) : faultOfLostNode(lost)),
    })),
  ];
}

function hostOf({ scope, nodes }: Finding): string | undefined {
  return scope === "host" ? nodes[0] : undefined;
}

function faultOfLostNode(lost: UnresponsiveHost, { traces }: Partial<Finding> = {}): PresentFault {
  const { node, cause, silentSinceMs, sinceMs } = lost;
  const finding = { ...(cause ?? outageFinding(lost, silentSinceMs ?? sinceMs)), ...omitUndefined({ traces }) };
  return { finding, node, lost, ...(cause === undefined && { condition: conditionOf(lost) }) };
}

export function conditionOf({ what, isDown, isCutOff, agentAnswers }: UnresponsiveHost): NodeCondition {
  if (agentAnswers === true) return "gossip-lost";
  if (isCutOff === true) return "cut-off";
  return what === "agent-down" || what === "sidecar-down" ? what : isDown ? "down" : "silent";
}

export function isBadFault({ finding }: Fault): boolean {
  return finding.level === "bad";
}

/** Returns whether the fault is a single outage that was too short to raise an alarm. */
export function isInterruption(fault: Fault): boolean {
  return fault.finding.kind === "no-answer" && !isBadFault(fault);
}
