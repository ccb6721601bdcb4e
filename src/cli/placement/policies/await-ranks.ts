/** Follows the placement leader's status until Nomad shows the ranks of a policy that was just stored. */
import { isLeaderLockKey } from "../../../features/placement/leader/leader-lock.js";
import type { StoredRecords } from "../../../features/placement/stored-records.js";
import { parseRankStatuses, type RankStatus } from "../../../features/steering/ranks/rank-status.js";
import { matchesPattern } from "../../../features/steering/ranks/policies/ranked-names.js";
import type { Clock } from "../../../runtime/clock.js";
import { CommandError } from "../../command/command-error.js";

const POLL_INTERVAL_MS = 2_000;
/** This covers an election or Consul's cache of ACLs, and the leader's next round. */
const READ_TIMEOUT_MS = 50_000;
/** This covers the hold-down of ranks that change, and Nomad's delay. It begins anew with each progress. */
const WRITE_TIMEOUT_MS = 150_000;
/** Longer than the leader waits for the first measurements of a host. */
const LOCATE_TIMEOUT_MS = 200_000;

export interface AwaitRanksDeps {
  stored: Pick<StoredRecords, "eligibility">;
  clock: Pick<Clock, "monoMs" | "sleep">;
  onProgress: (text: string) => void;
}

interface AwaitedPolicy {
  name: string;
  hash: string;
}

/** How far the leader has come with the policy. */
type Phase =
  | { name: "unread" }
  | { name: "locating" | "blocked" | "refused"; reason: string }
  | { name: "writing"; pendingClients: number }
  | { name: "ranked"; warnings: readonly string[] };

/** Resolves with the leader's warnings. Rejects with ApiError, or with a CommandError that says why there are no ranks. */
export async function awaitRanks(
  { stored, clock, onProgress }: AwaitRanksDeps,
  policy: AwaitedPolicy,
): Promise<readonly string[]> {
  let deadlineMs = 0;
  const beginWait = (text: string, timeoutMs: number) => {
    deadlineMs = clock.monoMs() + timeoutMs;
    onProgress(text);
  };
  let shownProblem: string | undefined;
  let hasSeenLocating = false;
  let fewestPending = Infinity;
  beginWait("Waiting for the placement leader", READ_TIMEOUT_MS);
  for (;;) {
    const status = await readStatus(stored, policy);
    const phase = phaseOf(status, policy.hash);
    switch (phase.name) {
      case "unread":
        break;
      case "refused":
        throw notRanked(policy, phase.reason);
      case "locating":
        if (!hasSeenLocating) beginWait(phase.reason, LOCATE_TIMEOUT_MS);
        hasSeenLocating = true;
        break;
      case "blocked":
        if (hasSeenLocating) throw notRanked(policy, reasonForTimeout(status, policy.hash));
        // The problem can end by itself, as after a failover or a new ACL rule.
        if (phase.reason !== shownProblem) onProgress(`Waiting for this to change: ${phase.reason}`);
        shownProblem = phase.reason;
        break;
      case "writing":
        if (phase.pendingClients >= fewestPending) break;
        fewestPending = phase.pendingClients;
        beginWait(`Waiting for Nomad to show the ranks (clients left: ${fewestPending})`, WRITE_TIMEOUT_MS);
        break;
      case "ranked":
        return phase.warnings;
    }
    if (clock.monoMs() >= deadlineMs) throw notRanked(policy, reasonForTimeout(status, policy.hash));
    await clock.sleep(POLL_INTERVAL_MS);
  }
}

/** Returns undefined if there is no leader. Rejects with CommandError if the leader does not rank by the policy. */
async function readStatus(stored: AwaitRanksDeps["stored"], awaited: AwaitedPolicy): Promise<RankStatus | undefined> {
  const { name } = awaited;
  const lock = (await stored.eligibility()).find((document) => isLeaderLockKey(document.name));
  if (lock === undefined) return undefined;
  const all = parseRankStatuses(lock.value);
  const status = all.find(({ policy }) => policy === name) ?? all.find(({ policy }) => matchesPattern(policy, name));
  if (status !== undefined) return status;
  throw notRanked(
    awaited,
    `Add ${name}, or a pattern that matches it, to --nomad-policies on each controller, ` +
      "and on each sidecar with --enable-placement.",
  );
}

function phaseOf(status: RankStatus | undefined, hash: string): Phase {
  if (status?.hash !== hash) return { name: "unread" };
  const { problem, targets, pendingClients = 0, warnings, hasMatch } = status;
  if (problem !== undefined) return { name: status.isHeld ? "refused" : "blocked", reason: problem };
  const locating = targets?.find(({ isBeingLocated }) => isBeingLocated)?.problem;
  if (locating !== undefined) return { name: "locating", reason: locating };
  if (hasMatch === false)
    return { name: "refused", reason: `${warnings.join(" ")} To correct --among, repeat the command with --force.` };
  return pendingClients === 0 ? { name: "ranked", warnings } : { name: "writing", pendingClients };
}

function notRanked({ name }: AwaitedPolicy, reason: string): CommandError {
  return new CommandError("not-ranked", `${name} is stored, but does not steer jobs yet. ${reason}`);
}

function reasonForTimeout(status: RankStatus | undefined, hash: string): string {
  if (status === undefined)
    return (
      "There is no placement leader. Run `hypercore install`, or look for a missing permission in the logs of " +
      "the controllers, or of the sidecars with --enable-placement."
    );
  if (status.problem !== undefined) return `The placement leader says: ${status.problem}`;
  if (status.hash !== hash) return "The placement leader has not confirmed that it uses the policy.";
  return [`Nomad does not show the ranks of some clients yet (${status.pendingClients}).`, ...status.warnings].join(
    " ",
  );
}
