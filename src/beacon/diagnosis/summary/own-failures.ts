/**
 * Has the words for the failures of IBRL itself, which the status line and the notifications share. Such a failure is no
 * finding, so it counts against no node's network. Pure.
 */
import {
  type Eviction,
  type LeaderProblem,
  type NoticeKind,
  NOTICES_OF_CLIENTS,
  type SignedNotice,
} from "../../records/codecs/watchdog-codec.js";
import { listText } from "../../../base/text/figure-text.js";
import { formatSinceUtc } from "../../../base/text/time-text.js";
import type { DependencyOutage } from "../../trust/node-view.js";
import { NOTICE_WORDS } from "./notice-words.js";
import type { WatchdogReports } from "./watchdog-reports.js";

export interface OwnFailure {
  /** The ID is the same on every sidecar, for as long as the failure lasts. */
  id: string;
  kind: "no-placement-leader" | "sidecar-evicted" | "token-revoked" | NoticeKind;
  nodes: readonly string[];
  text: string;
  proof: string;
  fix: string;
  resolvedText: string;
}

/**
 * The clients of Consul and Nomad put this into the error for a token that the agent does not know. It is data, so do not
 * reword it: the command looks for it in the answer of a sidecar, which can be of another release.
 */
export const UNKNOWN_TOKEN_TEXT = "does not know the ACL token";
export const REVOKED_TOKEN_FIX =
  "Run `hypercore install`, which replaces the token. If you started the sidecar yourself, give it a valid token.";

export function isTokenRevoked({ source, reason, detail = "" }: DependencyOutage): boolean {
  return source !== "this-host" && reason === "refused" && detail.includes(UNKNOWN_TOKEN_TEXT);
}

export function revokedTokenFailure(node: string): OwnFailure {
  return {
    id: `token-revoked-${node}`,
    kind: "token-revoked",
    nodes: [node],
    text: `The Consul token of the sidecar on ${node} was revoked or has expired.`,
    proof: "Sidecars with this token cannot publish measurements or report faults.",
    fix: REVOKED_TOKEN_FIX,
    resolvedText: `The sidecar on ${node} has a valid Consul token again.`,
  };
}

export function reportedFailures(
  { noLeader, evictions = [], notices = [] }: WatchdogReports,
  nowMs: number,
): OwnFailure[] {
  return [
    ...(noLeader === undefined ? [] : [noLeaderFailure(noLeader, nowMs)]),
    ...evictions.map(evictionFailure),
    ...notices.map((notice) => noticeFailure(notice, nowMs)),
  ];
}

function noticeFailure(notice: SignedNotice & { kind: NoticeKind }, nowMs: number): OwnFailure {
  const { kind, count, first, sinceMs, reason } = notice;
  const words = NOTICE_WORDS[kind]({
    names: firstNamesText(notice),
    count,
    oldest: first[0] ?? "",
    since: formatSinceUtc(sinceMs, nowMs),
    sinceMs,
    reason,
  });
  const nodes = NOTICES_OF_CLIENTS.includes(kind) ? first : [];
  return { id: kind, kind: kind === "job-stranded" ? "move-blocked" : kind, nodes, ...words };
}

function noLeaderFailure(
  { sinceMs, reporter, problem }: NonNullable<WatchdogReports["noLeader"]>,
  nowMs: number,
): OwnFailure {
  const proof = `${reporter} has not seen a leader ${formatSinceUtc(sinceMs, nowMs)}, so clients are not ranked and no allocations are moved.`;
  return {
    id: "no-placement-leader",
    kind: "no-placement-leader",
    nodes: [],
    text: "There is no placement leader.",
    proof: problem === undefined ? proof : `${proof} ${leaderProblemText(problem)}`,
    fix: noLeaderFix(problem),
    resolvedText: "The placement leader is no longer missing.",
  };
}

export function leaderProblemText({ host, isController, isRefused, error }: LeaderProblem): string {
  const who = `${isController ? "controller" : "placement sidecar"}${host === "" ? "" : ` on ${host}`}`;
  return isRefused
    ? `The Nomad token of the ${who} was revoked, or is missing a permission (${error}).`
    : `The ${who} could not read Nomad (${error}).`;
}

/** A controller that has stopped, or whose Consul token was revoked, cannot store a problem. */
export function noLeaderFix(problem: LeaderProblem | undefined): string {
  if (problem === undefined)
    return (
      "Run `hypercore install`, which starts stopped controllers and replaces a revoked Consul token. " +
      "`nomad job status hypercore-ibrl-controller` shows their state. " +
      "If you run no controllers, start a sidecar with --enable-placement."
    );
  if (!problem.isRefused)
    return "Check Nomad's agent on that node with `nomad node status`, and the servers with `nomad server members`.";
  return problem.isController
    ? "Run `hypercore install`, which replaces the token."
    : "Give that sidecar a valid NOMAD_TOKEN, and restart it.";
}

function evictionFailure({ job, count, first }: Eviction): OwnFailure {
  const evictor = job === "" ? "another job" : `the job ${job}`;
  const sidecars = `${count === 1 ? "sidecar" : "sidecars"} on ${firstNamesText({ count, first })}`;
  return {
    id: `sidecar-evicted-${job}`,
    kind: "sidecar-evicted",
    nodes: first,
    text: `Nomad has evicted the ${sidecars} to make room for ${evictor}.`,
    proof: "A client without a sidecar is not measured, so it ranks last for placement.",
    fix:
      "Free the memory, CPU or port that both jobs need, and run `hypercore install`. " +
      "To leave a client without a sidecar, add it to `--exclude`.",
    resolvedText: `Sidecars are no longer reported as evicted by ${evictor}.`,
  };
}

/** Returns a text such as `a, b, c and 2 more`. */
export function firstNamesText({ count, first }: { count: number; first: readonly string[] }): string {
  return listText([...first, ...(count > first.length ? [`${count - first.length} more`] : [])]);
}
