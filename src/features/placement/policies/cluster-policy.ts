/**
 * Loads the cluster's policy from --cluster-policy at start-up. It applies to every decision of this sidecar, in
 * addition to the request's policy. The sidecar publishes its name and hash, so that a node with a different policy is
 * noticed.
 */
import type { PolicyContext } from "../../../beacon/records/record.js";
import { sanitizeText } from "../../../base/fields.js";
import type { Evaluator, PolicyIdentity } from "../../../policy/evaluate/evaluator.js";
import { openPolicy } from "../../../policy/open-policy.js";
import type { WasmHostObserver } from "../../../policy/wasm/wasm-host.js";
import { moduleNameOf, unpackIfBundle } from "../../../policy/wasm/opa-bundle.js";
import { WASM_LIMITS } from "../../../policy/wasm/wasm-module.js";
import { policyHash } from "../../../policy/stored-policy.js";
import { problemText } from "../../../policy/wording.js";
import { readFileUpTo } from "../../../base/node/read-file.js";
import { SettingsError } from "../../../runtime/settings/settings.js";
import { resolvePolicyPath } from "../packaged-files.js";
import type { StoredDocument } from "../stored-records.js";

export interface ClusterPolicy {
  evaluator: Evaluator;
  /** The node record publishes this summary of the policy. */
  context: PolicyContext;
  /** Clients can request the policy's bytes. A WebAssembly module is named after its file. */
  document: StoredDocument;
  warnings: readonly string[];
  /** Why the policy is invalid, which blocks all placement. It is undefined for a valid policy. */
  fault: string | undefined;
}

/**
 * Returns undefined if `path` is empty. Throws SettingsError if the policy is invalid or has a rule or weight without
 * effect. The exception is a file for which `wasUsed` returns true: a sidecar that ran with it before an upgrade still
 * starts, but places nothing.
 */
export function readClusterPolicy(
  path: string,
  observer: WasmHostObserver,
  wasUsed: (hash: string) => boolean = () => false,
): ClusterPolicy | undefined {
  if (path === "") return undefined;
  const document = {
    name: moduleNameOf(path),
    value: unpackIfBundle(readFileUpTo(resolvePolicyPath(path), WASM_LIMITS.moduleBytes, "--cluster-policy"), path),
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
    context: toPublishedPolicySummary(identity, policy?.tags ?? []),
    document,
    warnings: opened.warnings.map(problemText),
    fault,
  };
}

export function toPublishedPolicySummary({ name, hash, mode }: PolicyIdentity, tags: readonly string[]): PolicyContext {
  return { id: `${name}@${hash.slice(0, 16)}`, tags: tags.map((tag) => sanitizeText(tag)), enforcement: mode };
}
