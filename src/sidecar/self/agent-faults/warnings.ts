/**
 * Finds faults in the warnings of the local Consul agent. The patterns follow hashicorp/memberlist (state.go, net.go and
 * security.go), hashicorp/raft (raft.go and replication.go) and Consul's rpc.go. Pure.
 *
 * A line is untrusted and can hold a secret. It only selects a member, and all that a result has is from the member list.
 */
import type { Member } from "../../../agents/consul/api.js";
import type { AgentCauseName } from "../../../beacon/diagnosis/causes/agent-causes.js";
import { groupBy } from "../../../base/group-by.js";

interface Sign {
  cause: AgentCauseName;
  /** The pattern matches from the logger's name on, so that no quoted text can match. Its group is the subject. */
  pattern: RegExp;
  /** Returns what the line calls this member. Without it, the line is about the agent that logs it. */
  subjectOf?(member: Member): string;
  /** Gossip must have reported this status all the time, which rules out a restart and a change of keys. */
  status: Member["status"];
}

const SIGNS: readonly Sign[] = [
  {
    cause: "udp-gossip",
    pattern: /^\S+\.lan: memberlist: Was able to connect to (.+) (?:but other|over TCP but UDP) probes failed/,
    subjectOf: ({ name }) => name,
    status: "alive",
  },
  {
    cause: "gossip-key",
    // Only TCP counts, because anybody can forge the source of a datagram.
    pattern:
      /^\S+\.lan: memberlist: failed to receive: (?:no installed keys|[a-z ]+ encrypted)[a-z ]* from=(\S+):\d+$/i,
    subjectOf: ({ address }) => address,
    status: "failed",
  },
  {
    cause: "certificate",
    pattern:
      /^\S+\.rpc: failed to read byte: conn="?from=(\S+):\d+"? error="tls: (?:failed to verify|client didn't provide a)/,
    subjectOf: ({ address }) => address,
    status: "alive",
  },
  {
    cause: "raft",
    pattern: /^\S+\.raft: failed to (?:heartbeat|appendEntries) to: peer="?(?:\{\w+ \S+ )?(\S+:\d+)/,
    subjectOf: ({ address, rpcPort }) => `${address}:${rpcPort}`,
    status: "alive",
  },
  {
    cause: "disk-full",
    pattern: /^\S+\.raft: failed to [a-zA-Z ]+: .*(no space left on device|disk quota exceeded)/,
    status: "alive",
  },
];

export interface Warning {
  sign: Sign;
  subject: string;
  atMs: number;
}

/** The warnings of one period, and the members at its end. */
export interface WarningWindow {
  warnings: readonly Warning[];
  members: readonly Member[];
  durationMs: number;
}

export interface WitnessedFault {
  cause: AgentCauseName;
  member: Member;
  warnings: readonly Warning[];
}

const MAX_LINE_LENGTH = 512;
/** An agent probes one member in this time. Gossip is dead if more than this share of the probes needs TCP. */
const PROBE_INTERVAL_MS = 1_000;
const MIN_FAILED_SHARE = 0.5;
/** With more peers, an agent probes each too rarely to show that one peer's gossip is dead. */
export const MAX_PEERS_FOR_UDP_WARNINGS = 15;

/** Returns undefined for a line with any other wording. */
export function parseWarning(line: string, atMs: number): Warning | undefined {
  const [, message = ""] = /^\S+ \[(?:WARN|ERROR)\] +(.*)/.exec(line.slice(0, MAX_LINE_LENGTH)) ?? [];
  for (const sign of SIGNS) {
    const subject = sign.pattern.exec(message)?.[1]?.replace(/[[\]]/g, "");
    if (subject !== undefined) return { sign, subject, atMs };
  }
  return undefined;
}

/** Returns the faults that both windows show, if their warnings span a window's length. `own` is this node's name. */
export function lastingFaults(before: WarningWindow, now: WarningWindow, own: string): WitnessedFault[] {
  const isSuspect = [before, now].some((window) =>
    faultsIn(window, own).some(({ cause, member }) => cause === "udp-gossip" && member.name === own),
  );
  const earlier = faultsIn(before, own, isSuspect);
  return faultsIn(now, own, isSuspect).filter(({ cause, member, warnings }) => {
    const first = earlier.find((one) => one.cause === cause && one.member.name === member.name)?.warnings[0];
    return (warnings.at(-1)?.atMs ?? 0) - (first?.atMs ?? Infinity) >= now.durationMs;
  });
}

function faultsIn(window: WarningWindow, own: string, isSuspect = false): WitnessedFault[] {
  const { members, durationMs } = window;
  const faults = groupBy(window.warnings, ({ sign, subject }) => `${sign.cause} ${subject}`).flatMap((warnings) => {
    const [{ sign, subject }] = warnings;
    if (sign.subjectOf === undefined)
      return members.filter(({ name }) => name === own).map((member) => ({ cause: sign.cause, member, warnings }));
    const [member, other] = members.filter((one) => one.status !== "left" && sign.subjectOf?.(one) === subject);
    const isNamed = member?.status === sign.status && member.name !== own && other === undefined;
    return isNamed ? { cause: sign.cause, member, warnings } : [];
  });
  const ofUdp = faults.filter(({ cause }) => cause === "udp-gossip");
  const others = faults.filter(({ cause }) => cause !== "udp-gossip");
  const peers = members.filter(({ name, status }) => name !== own && status === "alive").length;
  const minFailed = (MIN_FAILED_SHARE * durationMs) / PROBE_INTERVAL_MS;
  const warnings = ofUdp.flatMap((fault) => fault.warnings).sort((a, b) => a.atMs - b.atMs);
  const member = members.find(({ name }) => name === own);
  // A peer that is down takes several intervals for one probe, so the count has more slack than the number of peers.
  const isOwn = ofUdp.length > Math.min((2 * peers) / 3, minFailed) && warnings.length > minFailed / 2;
  // After such a probe, an agent without UDP is up to eight times slower for about a window (Lifeguard).
  const isSlowed = isSuspect && ofUdp.length > 1;
  if ((isOwn || isSlowed) && member !== undefined) return [{ cause: "udp-gossip", member, warnings }, ...others];
  return [...ofUdp.filter((fault) => fault.warnings.length > Math.max(1, minFailed / peers)), ...others];
}
