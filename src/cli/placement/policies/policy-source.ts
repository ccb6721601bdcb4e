/** Loads and validates a policy from a file, standard input, Consul KV or the package. An error lists all problems. */
import { existsSync, statSync } from "node:fs";
import type { Signed } from "../../../beacon/records/envelope.js";
import { openPolicy, type OpenedPolicy } from "../../../policy/open-policy.js";
import { amongOf, formatAmong } from "../../../policy/file/among.js";
import { MAX_POLICY_BYTES } from "../../../policy/file/policy-file.js";
import type { PolicyProblem } from "../../../policy/file/read-fields.js";
import {
  verifyStoredPolicy,
  POLICY_HASH_RULE,
  POLICY_NAME_RULE,
  policyHash,
  type StoredPolicy,
} from "../../../policy/stored-policy.js";
import { moduleNameOf, unpackIfBundle } from "../../../policy/wasm/opa-bundle.js";
import { checkModule } from "../../../policy/wasm/wasm-check.js";
import { WASM_LIMITS } from "../../../policy/wasm/wasm-module.js";
import { problemText } from "../../../policy/wording.js";
import { readFileUpTo } from "../../../base/node/read-file.js";
import { parsePathSetting } from "../../../base/node/setting-text.js";
import type { StoredRecords } from "../../../features/placement/stored-records.js";
import { shippedPolicies } from "../../../features/placement/packaged-files.js";
import { UsageError } from "../../command/failure.js";
import { printable } from "../../terminal/printable.js";
import { printWarning } from "../../terminal/wrap.js";

/** Builds the error for an invalid policy, with one line per problem. */
export function invalidPolicyError(path: string, problems: readonly PolicyProblem[]): UsageError {
  const texts = problems.map((problem) => `  ${printable(problemText(problem))}`);
  return new UsageError([`${path} is not a valid policy:`, ...texts].join("\n"));
}

export interface RawPolicy {
  bytes: Uint8Array;
  /** A WebAssembly module contains no name, so it is named after its file or its name in KV. */
  name: string;
  /** The signed record is absent if the policy came from a file or was requested by hash. */
  signed?: Signed<StoredPolicy>;
}
export type LoadedPolicy = Extract<OpenedPolicy, { ok: true }> & RawPolicy;

/**
 * Loads the policy file `given`, or if there is no such file, the stored or shipped policy that it names. Prints the
 * policy's warnings to stderr. Rejects with SettingsError, UsageError or the errors of `stored`.
 */
export async function loadPolicy(given: string, stored: StoredRecords): Promise<LoadedPolicy> {
  const what = parsePathSetting("policy", given);
  const loaded = await readNamedPolicy(what, stored);
  const among = formatAmong(amongOf(loaded.evaluator.policy));
  const ignored = `this command compares all nodes. The policy's filter ${among} applies only to the ranks in Nomad.`;
  for (const warning of [...loaded.warnings.map(problemText), ...(among === "" ? [] : [ignored])])
    printWarning(`${what}: ${warning}`);
  return loaded;
}

/** Works like loadPolicy, but prints nothing. */
export async function readNamedPolicy(what: string, stored: StoredRecords): Promise<LoadedPolicy> {
  return openPolicyOrThrow(what, existsSync(what) ? readPolicyFile(what) : await fetchStoredPolicy(what, stored));
}

function openPolicyOrThrow(what: string, found: RawPolicy): LoadedPolicy {
  const result = openPolicy(found.bytes, found.name);
  if (!result.ok) throw invalidPolicyError(what, result.problems);
  return { ...result, ...found };
}

/**
 * Fetches a stored policy by name or SHA-256, or else reads the shipped policy with that name. Rejects with UsageError
 * if there is none, or if the stored one fails verification.
 */
export async function fetchStoredPolicy(what: string, stored: StoredRecords): Promise<RawPolicy> {
  if (POLICY_HASH_RULE.test(what))
    return { bytes: await fetchPolicyBytes(what, what, stored), name: what.slice(0, 16) };
  const document = POLICY_NAME_RULE.test(what) ? await stored.policy(what) : undefined;
  if (document === undefined) return readShippedPolicy(what);
  const opened = verifyStoredPolicy(what, document);
  if (!opened.ok)
    throw singleProblemError(what, `the stored policy fails verification: ${opened.reason}: ${opened.detail}`);
  return { bytes: await fetchPolicyBytes(what, opened.signed.record.hash, stored), name: what, signed: opened.signed };
}

function readShippedPolicy(name: string): RawPolicy {
  const shipped = shippedPolicies();
  const path = shipped.get(name);
  if (path !== undefined) return readPolicyFile(path);
  throw singleProblemError(
    name,
    `there is no such file, and no stored policy with this name or SHA-256. Shipped policies: ${[...shipped.keys()].join(", ")}`,
  );
}

async function fetchPolicyBytes(what: string, hash: string, stored: StoredRecords): Promise<Uint8Array> {
  const bytes = await stored.policyBytes(hash);
  if (bytes === undefined) throw singleProblemError(what, `the cluster has no policy with the SHA-256 ${hash}`);
  if (policyHash(bytes) !== hash) throw singleProblemError(what, `the stored policy does not have the SHA-256 ${hash}`);
  return bytes;
}

const TOO_LARGE_MESSAGE =
  `is too large. The limit is ${MAX_POLICY_BYTES / 1_024} KiB for JSON, ` +
  `and ${WASM_LIMITS.moduleBytes / 1_024 ** 2} MiB for a WebAssembly module`;

function readPolicyFile(path: string): RawPolicy {
  if (existsSync(path) && statSync(path).size > WASM_LIMITS.moduleBytes)
    throw singleProblemError(path, TOO_LARGE_MESSAGE);
  return { bytes: unpackIfBundle(readFileUpTo(path, WASM_LIMITS.moduleBytes), path), name: moduleNameOf(path) };
}

/** Reads a policy from standard input. Rejects with UsageError if it exceeds the size limit. */
export async function readPolicyFromStdin(): Promise<RawPolicy> {
  const parts: Buffer[] = [];
  let size = 0;
  for await (const part of process.stdin as AsyncIterable<Buffer>) {
    size += part.length;
    if (size > WASM_LIMITS.moduleBytes) throw singleProblemError("standard input", TOO_LARGE_MESSAGE);
    parts.push(part);
  }
  return { bytes: unpackIfBundle(Buffer.concat(parts), "standard input"), name: "stdin" };
}

export function singleProblemError(what: string, message: string): UsageError {
  return invalidPolicyError(what, [{ path: what, message }]);
}

/**
 * Validates a policy file and returns it with its warnings. A WebAssembly module must also give a verdict for each
 * sample node. Rejects like loadPolicy.
 */
export async function checkPolicy(path: string, found = readPolicyFile(path)): Promise<LoadedPolicy> {
  const loaded = openPolicyOrThrow(path, found);
  if (loaded.evaluator.policy !== undefined) return loaded;
  const { problem, warning } = await checkModule(loaded.bytes);
  if (problem !== undefined) throw invalidPolicyError(path, [{ path: "", message: problem }]);
  return warning === undefined ? loaded : { ...loaded, warnings: [{ path: "", message: warning }] };
}
