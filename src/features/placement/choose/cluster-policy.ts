/**
 * The cluster's policy, from --cluster-policy. It is read at the start and applies to every decision of this sidecar,
 * beside the request's policy. Its name and hash are published, so that a node with another one is noticed.
 */
import { basename, join } from "node:path";
import type { PolicyContext } from "../../../beacon/records/record.js";
import { recordable } from "../../../beacon/records/fields.js";
import type { Evaluator, PolicyIdentity } from "../../../policy/evaluate/evaluator.js";
import { openPolicy } from "../../../policy/open-policy.js";
import type { WasmHostObserver } from "../../../policy/wasm/wasm-host.js";
import { WASM_LIMITS } from "../../../policy/wasm/wasm-module.js";
import { policyHash } from "../../../policy/stored-policy.js";
import { problemText } from "../../../policy/wording.js";
import { readUpTo } from "../../../agents/read-file.js";
import { SettingsError } from "../../../runtime/settings.js";
import { readPrivate, writeAtomically } from "../../../sidecar/disk/atomic-file.js";
import { readEpoch } from "../../../sidecar/disk/epoch.js";
import type { StoredDocument } from "./stored-records.js";

export interface ClusterPolicy {
  evaluator: Evaluator;
  context: PolicyContext;
  /** Its bytes, for clients that ask for them. A module is named after its file. */
  document: StoredDocument;
  warnings: readonly string[];
  /** Why nothing may be placed by it; undefined: it is valid. */
  fault: string | undefined;
}

/**
 * Undefined if none is set. Throws SettingsError if it is not valid, or if a rule or weight in it has no effect: such a
 * sidecar must not start. One that an earlier release started with the same file does, and places nothing.
 */
export function readClusterPolicy(
  path: string,
  observer: WasmHostObserver,
  wasUsed: (hash: string) => boolean = () => false,
): ClusterPolicy | undefined {
  if (path === "") return undefined;
  const document = {
    name: basename(path, ".wasm"),
    value: readUpTo(path, WASM_LIMITS.moduleBytes, "--cluster-policy"),
  };
  const now = openPolicy(document.value, document.name, { observer });
  const wrong = now.ok ? now.ineffectiveRules : now.problems;
  const fault = wrong.length === 0 ? undefined : `${path} is not a valid policy: ${wrong.map(problemText).join("; ")}`;
  const opened = now.ok ? now : openPolicy(document.value, document.name, { observer }, true);
  if (!opened.ok || (fault !== undefined && !wasUsed(policyHash(document.value))))
    throw new SettingsError("--cluster-policy", fault ?? "");
  const { identity, policy } = opened.evaluator;
  return {
    evaluator: opened.evaluator,
    context: policyContext(identity, policy?.tags ?? []),
    document,
    warnings: opened.warnings.map(problemText),
    fault,
  };
}

/** In the state directory: the hash of the file with which the sidecar started last, empty without one. */
export const USED_FILE = "cluster-policy.sha256";

/** Earlier releases, which read files that are refused now, have not stored the hash. */
export function wasUsedIn(stateDir: string, hash: string): boolean {
  const used = readPrivate(join(stateDir, USED_FILE));
  return used === null ? readEpoch(stateDir) > 0 : used === hash;
}

export function storeUsed(stateDir: string, policy: ClusterPolicy | undefined): void {
  const hash = policy?.evaluator.identity.hash ?? "";
  if (readPrivate(join(stateDir, USED_FILE)) !== hash) writeAtomically(join(stateDir, USED_FILE), hash);
}

export function policyContext({ name, hash, mode }: PolicyIdentity, tags: readonly string[]): PolicyContext {
  return { id: `${name}@${hash.slice(0, 16)}`, tags: tags.map((tag) => recordable(tag)), enforcement: mode };
}
