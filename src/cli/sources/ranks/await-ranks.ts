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

/** Resolves with the leader's warnings. Rejects with ApiError, or with a CommandError that says why there are no ranks. */
export async function awaitRanks(
  { stored, clock, onProgress }: AwaitRanksDeps,
  { name, hash, among = "" }: { name: string; hash: string; among?: string },
): Promise<readonly string[]> {
  const failure = (why: string) =>
    new CommandError("not-ranked", `${name} is stored, but does not steer jobs yet. ${why}`);
  let deadlineMs = clock.monoMs() + READ_TIMEOUT_MS;
  let shownProblem: string | undefined;
  let hasSeenLocating = false;
  let fewestPending = Infinity;
  onProgress("Waiting for the placement leader");
  for (;;) {
    const lock = (await stored.eligibility()).find((document) => isLeaderLockKey(document.name));
    const all = lock === undefined ? [] : parseRankStatuses(lock.value);
    const status = all.find(({ policy }) => policy === name) ?? all.find(({ policy }) => matchesPattern(policy, name));
    if (lock !== undefined && status === undefined)
      throw failure(`Add ${name}, or a pattern that matches it, to --nomad-policies on each placer or controller.`);
    if (status?.problem?.includes(".subnets: unknown field"))
      throw failure(
        "The placement leader is of release 0.9 or earlier, which lacks --subnets. Run `hypercore install`.",
      );
    const locating = status?.targets?.find(({ isBeingLocated }) => isBeingLocated)?.problem;
    if (status?.hash === hash && status.problem === undefined && locating !== undefined) {
      if (!hasSeenLocating) {
        onProgress(locating);
        deadlineMs = clock.monoMs() + LOCATE_TIMEOUT_MS;
      }
      hasSeenLocating = true;
    } else if (status?.hash === hash && status.problem !== undefined) {
      if (hasSeenLocating) throw failure(reasonForTimeout(status, hash));
      // The problem can end by itself, as after a failover or a new ACL rule.
      if (status.problem !== shownProblem) onProgress(`Waiting for this to change: ${status.problem}`);
      shownProblem = status.problem;
    } else if (status?.hash === hash) {
      const { pendingClients = 0, warnings, hasMatch } = status;
      if (among !== "" && hasMatch === undefined)
        throw failure("The placement leader is of release 0.7, which ignores --among.");
      if (hasMatch === false) throw failure(`${warnings.join(" ")} To correct --among, add --force.`);
      if (pendingClients === 0) return warnings;
      if (pendingClients < fewestPending) {
        fewestPending = pendingClients;
        deadlineMs = clock.monoMs() + WRITE_TIMEOUT_MS;
        onProgress(`Waiting for Nomad to show the ranks (clients left: ${pendingClients})`);
      }
    }
    if (clock.monoMs() >= deadlineMs) throw failure(reasonForTimeout(status, hash));
    await clock.sleep(POLL_INTERVAL_MS);
  }
}

function reasonForTimeout(status: RankStatus | undefined, hash: string): string {
  if (status === undefined)
    return (
      "There is no placement leader. " +
      "Run `hypercore install`, or look in the log of the controller or the placers for a missing permission."
    );
  if (status.problem !== undefined) return `The placement leader says: ${status.problem}`;
  if (status.hash !== hash) return "The placement leader has not confirmed it. A leader of release 0.6 cannot do so.";
  return [`Nomad lacks the ranks of some clients (${status.pendingClients}).`, ...status.warnings].join(" ");
}
