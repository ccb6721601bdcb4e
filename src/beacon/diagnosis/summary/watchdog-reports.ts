/** Finds, in the nodes' signed states, what the watchdog has noticed (features/watchdog/). */
import {
  type Eviction,
  INELIGIBLE_CAUSES,
  type IneligibleCause,
  type IneligibleReport,
  type LeaderProblem,
  NOTICE_KINDS,
  type NoticeKind,
  type SignedNotice,
  type WatchdogState,
} from "../../records/codecs/watchdog-codec.js";
import { isCurrent, isTrusted, type NodeView } from "../../trust/node-view.js";
import type { PauseStatus } from "./pause-status.js";

export interface WatchdogReports {
  /** There are ranks in Nomad, but no placement leader. That makes a good cluster degraded, and is no fault. */
  noLeader?: { sinceMs: number; reporter: string; problem?: LeaderProblem };
  /** Nomad has evicted these sidecars. That too makes a good cluster degraded, and is no fault. */
  evictions?: readonly Eviction[];
  /** The clients that wait for another `hypercore install`. They affect no level until they cause a notice. */
  newClients?: NonNullable<WatchdogState["newClients"]>;
  /** These clients have no sidecar because they are ineligible. That can be intended, so it affects no level. */
  ineligibleClients?: readonly (IneligibleReport & { cause: IneligibleCause })[];
  /** A pause affects no level. */
  pause?: PauseStatus;
  /** What needs a person. It makes a good cluster degraded, and is no fault. */
  notices?: readonly (SignedNotice & { kind: NoticeKind })[];
}

/** Returns the state of a node without a sidecar, if a drain is why. A report names only its first few clients. */
export function drainStateOf(
  node: string,
  { ineligibleClients = [] }: WatchdogReports,
): "draining" | "drained" | undefined {
  const { cause } = ineligibleClients.find(({ first }) => first.includes(node)) ?? {};
  return cause === "drain" ? "draining" : cause === "drained" ? cause : undefined;
}

/** Several sidecars report the same. The newest report of a live, trusted node counts. */
export function watchdogReportsOf(nodes: readonly NodeView[], nowMs: number): WatchdogReports {
  const newestFirst = (field: keyof WatchdogState) =>
    nodes
      .filter((view) => view.state?.record[field] !== undefined && isTrusted(view.trust) && isCurrent(view))
      .flatMap(({ state }) => state?.record ?? [])
      .sort((a, b) => b.issuedAtMs - a.issuedAtMs);
  const newest = (field: keyof WatchdogState) => newestFirst(field)[0];
  // A watcher that has just started lacks the kind that it times itself.
  const signed = newestFirst("notices").flatMap((record) => record.notices ?? []);
  const notices = NOTICE_KINDS.flatMap((kind) => {
    const notice = signed.find((one) => one.kind === kind);
    return notice === undefined ? [] : { ...notice, kind };
  });
  const { node: reporter = "", leaderlessSinceMs: sinceMs, leaderProblem: problem } = newest("leaderlessSinceMs") ?? {};
  const { newClients } = newest("newClients") ?? {};
  const { evictions } = newest("evictions") ?? {};
  const { pause } = newest("pause") ?? {};
  // A client's sidecar can be listed before the next check has found it.
  const lacksSidecar = ({ first }: { first: readonly string[] }) =>
    nodes.some(({ name, trust }) => trust === "no-sidecar" && first.includes(name));
  const ineligible = newest("ineligibleClients")?.ineligibleClients?.filter(lacksSidecar) ?? [];
  const ineligibleClients = INELIGIBLE_CAUSES.flatMap((cause) =>
    ineligible.filter((report) => report.cause === cause).map((report) => ({ ...report, cause })),
  );
  return {
    ...(sinceMs !== undefined && { noLeader: { sinceMs, reporter, ...(problem && { problem }) } }),
    ...(evictions && { evictions }),
    ...(newClients && lacksSidecar(newClients) && { newClients }),
    ...(ineligibleClients.length > 0 && { ineligibleClients }),
    ...(pause && pause.untilMs > nowMs && { pause }),
    ...(notices.length > 0 && { notices }),
  };
}
