/** Says what `policy put` does to a policy that is already stored. */
import type { StoredRecords } from "../../../features/placement/stored-records.js";
import { policyHash, verifyStoredPolicy } from "../../../policy/stored-policy.js";
import { readRankStatuses } from "./policy-summaries.js";

/** Call this before the write. Rejects with ApiError or ConsulError. */
export async function repeatedPutNote(
  name: string,
  bytes: Uint8Array,
  stored: StoredRecords,
): Promise<string | undefined> {
  const document = await stored.policy(name);
  if (document === undefined) return undefined;
  if ((await readRankStatuses(stored))?.some(({ policy, hasSecondPrimary }) => policy === name && hasSecondPrimary))
    return (
      `warning: The ranks of ${name} were frozen because its target service has a second primary. ` +
      "Storing the policy unfreezes the ranks, so jobs can be placed near any of the primaries."
    );
  const before = verifyStoredPolicy(name, document);
  const isSame = before.ok && before.signed.record.hash === policyHash(bytes);
  return isSame ? `The policy ${name} was already stored, and is unchanged.` : undefined;
}
