/** Says if `policy put` changes nothing. */
import type { StoredRecords } from "../../../features/placement/stored-records.js";
import { policyHash, verifyStoredPolicy } from "../../../policy/stored-policy.js";

/** Call this before the write. Rejects with ApiError or ConsulError. */
export async function repeatedPutNote(
  name: string,
  bytes: Uint8Array,
  stored: StoredRecords,
): Promise<string | undefined> {
  const document = await stored.policy(name);
  if (document === undefined) return undefined;
  const before = verifyStoredPolicy(name, document);
  const isSame = before.ok && before.signed.record.hash === policyHash(bytes);
  return isSame ? `The policy ${name} was already stored, and is unchanged.` : undefined;
}
