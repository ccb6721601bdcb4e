/** Reads what policies do, and whether the placement leader writes their ranks. */
import { isLeaderLockKey } from "../../../features/placement/leader/leader-lock.js";
import type { StoredRecords } from "../../../features/placement/stored-records.js";
import { matchesPattern } from "../../../features/steering/ranks/policies/ranked-names.js";
import { parseRankStatuses, type RankStatus } from "../../../features/steering/ranks/rank-status.js";
import { openPolicy } from "../../../policy/open-policy.js";
import { policyHash } from "../../../policy/stored-policy.js";
import { problemText } from "../../../policy/wording.js";
import { UsageError } from "../../command/failure.js";
import { type PolicySummary, purposeText, type SteeringState } from "./summary-view.js";
import { fetchStoredPolicy } from "./policy-source.js";
import { oneSideAdvice } from "./one-side-advice.js";

/** Each name is that of a stored or a shipped policy. Rejects with ApiError or ConsulError. */
export async function readPolicySummaries(names: readonly string[], stored: StoredRecords): Promise<PolicySummary[]> {
  const statuses = await readRankStatuses(stored);
  const summaries: PolicySummary[] = [];
  for (const name of names) {
    try {
      const { bytes, signed } = await fetchStoredPolicy(name, stored);
      const isShipped = signed === undefined;
      const steering = steeringOf({ name, hash: isShipped ? undefined : policyHash(bytes) }, statuses);
      const status = statuses?.find(({ policy, hash }) => policy === name && hash === policyHash(bytes));
      const opened = openPolicy(bytes, name);
      const advice = opened.ok ? oneSideAdvice(opened.evaluator.policy, status) : undefined;
      const targets = status?.targets ?? [];
      summaries.push({ name, isShipped, purpose: purposeOf(name, bytes), steering, targets, advice });
    } catch (error) {
      // One damaged policy must not hide the others.
      if (!(error instanceof UsageError)) throw error;
      summaries.push({
        name,
        isShipped: false,
        purpose: error.message.replaceAll(/\s+/g, " "),
        steering: { state: "invalid" },
      });
    }
  }
  return summaries;
}

/** Resolves with undefined if there is no leader. Rejects with ApiError or ConsulError. */
export async function readRankStatuses(stored: StoredRecords): Promise<RankStatus[] | undefined> {
  const lock = (await stored.eligibility()).find(({ name }) => isLeaderLockKey(name));
  return lock && parseRankStatuses(lock.value);
}

export function purposeOf(name: string, bytes: Uint8Array): string {
  const opened = openPolicy(bytes, name);
  return opened.ok ? purposeText(opened.evaluator.policy) : `Invalid: ${opened.problems.map(problemText).join("; ")}`;
}

/** Only a stored policy has a `hash`, and only a stored policy can match a pattern of --nomad-policies. */
function steeringOf(
  { name, hash }: { name: string; hash: string | undefined },
  statuses: readonly RankStatus[] | undefined,
): SteeringState {
  if (statuses === undefined) return { state: "no-leader" };
  const own = statuses.find(({ policy }) => policy === name);
  const status = own ?? statuses.find(({ policy }) => hash !== undefined && matchesPattern(policy, name));
  if (status === undefined) return { state: "not-ranked" };
  if (hash !== undefined && status.hash !== undefined && status.hash !== hash) return { state: "pending" };
  if (status.problem !== undefined) return { state: "blocked", problem: status.problem };
  if (status.hasMatch === false) return { state: "blocked", problem: status.warnings.join(" ") };
  return { state: own === undefined || (own.pendingClients ?? 0) > 0 ? "pending" : "steers" };
}
