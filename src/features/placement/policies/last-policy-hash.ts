/**
 * Lets a sidecar start after an upgrade with a cluster policy that release 0.1 or 0.2 accepted and this release rejects.
 * The exception covers only the file that the sidecar last ran with, so each start records that file's hash.
 */
import { join } from "node:path";
import { readPrivateFile, writeAtomically } from "../../../sidecar/disk/atomic-file.js";
import { readEpoch } from "../../../sidecar/disk/epoch.js";
import type { ClusterPolicy } from "./cluster-policy.js";

/**
 * The file in the state directory that holds the hash of the cluster policy with which the sidecar last started. It is
 * empty if there was no policy.
 */
export const LAST_POLICY_HASH_FILE = "cluster-policy.sha256";

/**
 * Returns true if the sidecar last started with the cluster policy that has this hash. Release 0.1 stored no hash, so
 * any policy counts if the file is missing and the sidecar has run before.
 */
export function wasLastClusterPolicy(stateDir: string, hash: string): boolean {
  const lastHash = readPrivateFile(join(stateDir, LAST_POLICY_HASH_FILE));
  return lastHash === null ? readEpoch(stateDir) > 0 : lastHash === hash;
}

export function storeClusterPolicyHash(stateDir: string, policy: ClusterPolicy | undefined): void {
  const path = join(stateDir, LAST_POLICY_HASH_FILE);
  const hash = policy?.evaluator.identity.hash ?? "";
  if (readPrivateFile(path) !== hash) writeAtomically(path, hash);
}
