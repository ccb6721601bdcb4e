/** Requests, finds, verifies and replays placement decisions that a sidecar signed and stored in Consul KV. */
import type { Signed } from "../../../beacon/records/envelope.js";
import { isTrusted, type NodeView } from "../../../beacon/trust/node-view.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import { DECISION_ID_RULE, verifyDecision } from "../../../policy/decision/decision-document.js";
import type { DecisionRecord, RecordedPolicy } from "../../../policy/decision/decision-record.js";
import { policyHash } from "../../../policy/stored-policy.js";
import type { Evaluator } from "../../../policy/evaluate/evaluator.js";
import { openPolicy } from "../../../policy/open-policy.js";
import { replay, type ReplayResult } from "../../../policy/decision/replay.js";
import type { SpawnResponse } from "../../../features/pinned-workloads/api/workload-client.js";
import { readExportFile } from "../../../base/node/read-file.js";
import type { StoredRecords } from "../../../features/placement/stored-records.js";
import type { WorkloadStatus } from "../../../features/pinned-workloads/workload-status.js";
import { CommandError } from "../../command/command-error.js";
import { UsageError } from "../../command/failure.js";
import { callOptionsFromFlags } from "../../command/flags/sidecar-flags.js";
import { type PolicyEvaluationFlags, warnOfUnsetPrices } from "./live-decision.js";
import { whyChosen } from "../../../policy/explain/why.js";
import { type RawPolicy, loadPolicy } from "../policies/policy-source.js";
import { type PlacementSource, withPlacementSource } from "../../sources/placement-source.js";
import { resolveJobFlag } from "../../sources/workload-id.js";
import { WasmPolicyError } from "../../../policy/wasm/wasm-host.js";
import { errorMessage } from "../../../runtime/error-message.js";
import * as json from "../../../base/json/json-fields.js";

export interface VerifiedDecision {
  id: string;
  signed: Signed<DecisionRecord>;
  /** Holds the parsed JSON value from Consul KV. */
  document: unknown;
}

/**
 * Asks the sidecar to apply a policy to its view of the cluster, and to sign and store the decision. Rejects with
 * CommandError, UsageError or ApiError.
 */
export async function recordDecision(
  policyRef: string,
  options: PolicyEvaluationFlags,
): Promise<{ kept: VerifiedDecision; policy: RawPolicy }> {
  const { requestDecision: askToDecide } = await import("../../../features/placement/api/policy-client.js");
  const call = { ...callOptionsFromFlags(options), quiet: true };
  const policy = await withPlacementSource(options, ({ stored }) => loadPolicy(policyRef, stored));
  const order = omitUndefined({ policy: policy.bytes, name: policy.name, job: await resolveJobFlag(options) });
  const { name, value } = await askToDecide(order, call);
  const kept = verifyDecisionOrThrow(name, value);
  const by = kept.signed.record.policies.find(({ role }) => role === "spawn");
  if (by?.hash !== policyHash(policy.bytes))
    throw new CommandError(
      "decision-verification",
      `the sidecar used a different policy: sha256 ${by?.hash ?? "none"}`,
    );
  return { kept, policy };
}

/** The argument names nothing that a sidecar has placed, but it can still name a job that Nomad placed. */
export class NotPlacedError extends UsageError {}

export interface DecisionWithWorkload {
  kept: VerifiedDecision;
  /** Holds the status of the workload that the decision placed, if Nomad still knows it. */
  workload: WorkloadStatus | undefined;
}

/**
 * Finds a stored decision by its ID or by a workload. A workload is looked up in Nomad, then in the nodes' signed
 * records, then among the stored decisions (which finds dry runs). Rejects with CommandError, UsageError or the
 * source's errors.
 */
export async function findDecision(
  decisionOrWorkload: string,
  { stored, workloads }: Pick<PlacementSource, "stored" | "workloads">,
  nodes: readonly NodeView[],
): Promise<DecisionWithWorkload> {
  if (DECISION_ID_RULE.test(decisionOrWorkload)) {
    const kept = await fetchDecision(decisionOrWorkload, stored);
    const { job } = kept.signed.record;
    const workload = job === undefined ? undefined : await workloadStatusIfAvailable(workloads, job);
    return { kept, workload: workload?.decisionId === decisionOrWorkload ? workload : undefined };
  }
  const workload = await workloadStatusIfAvailable(workloads, decisionOrWorkload);
  const id = workload?.decisionId ?? latestDecisionIdOf(decisionOrWorkload, nodes);
  if (id !== undefined) return { kept: await fetchDecision(id, stored), workload };
  const newest = await stored.decisionFor(decisionOrWorkload);
  if (newest === undefined)
    throw new NotPlacedError(
      `${JSON.stringify(decisionOrWorkload)} is neither a decision ID (32 hex digits) nor a workload that IBRL has placed`,
    );
  return { kept: verifyDecisionOrThrow(newest.name, newest.value), workload };
}

/**
 * Finds a decision, replays it and passes both to `use`, with the signing node if it is among `nodes`. Rejects like
 * findDecision.
 */
export async function findAndReplayDecision<T>(
  decisionOrWorkload: string,
  source: PlacementSource,
  nodes: readonly NodeView[],
  use: (found: DecisionWithWorkload, replayed: ReplayResult, signer: NodeView | undefined) => Promise<T> | T,
): Promise<T> {
  const found = await findDecision(decisionOrWorkload, source, nodes);
  const { record } = found.kept.signed;
  const signer = nodes.find(({ name }) => name === record.node);
  return withReplay(record, source.stored.policyBytes, (replayed) => use(found, replayed, signer));
}

/**
 * Returns Nomad's status of the workload. If Nomad is unreachable it returns undefined, so that the caller can search
 * the nodes' records and Consul KV instead.
 */
async function workloadStatusIfAvailable(
  workloads: PlacementSource["workloads"],
  id: string,
): Promise<WorkloadStatus | undefined> {
  try {
    return (await workloads(id))?.[0];
  } catch (error) {
    if (error instanceof Error && error.name === "ApiError") return undefined;
    throw error;
  }
}

async function fetchDecision(id: string, stored: StoredRecords): Promise<VerifiedDecision> {
  const value = await stored.decision(id);
  if (value === undefined)
    throw new CommandError("no-decision", `there is no decision ${id} in Consul KV. Each node keeps its last 100.`);
  return verifyDecisionOrThrow(id, value);
}

/**
 * Returns the ID of the latest decision that the nodes' signed states record for a job, workload name or allocation.
 * Throws UsageError if several workloads have the name.
 */
function latestDecisionIdOf(workload: string, nodes: readonly NodeView[]): string | undefined {
  const all = nodes.flatMap(({ trust, state }) => (isTrusted(trust) ? (state?.record.workloads ?? []) : []));
  const found = all.filter(({ id, job, source }) => [id, job, source?.name].includes(workload));
  const jobs = new Set(found.map(({ job }) => job));
  if (jobs.size > 1)
    throw new UsageError(`${jobs.size} workloads have the name ${workload}. Use an ID: ${[...jobs].join(", ")}`);
  const sources = found.flatMap(({ source }) => source ?? []);
  return sources.sort((a, b) => b.generation - a.generation)[0]?.decisionId;
}

/**
 * Reads a decision from a saved KV value or saved `cluster explain --json` output. Rejects with CommandError or
 * UsageError.
 */
export async function readDecisionFile(path: string): Promise<VerifiedDecision> {
  const content = readExportFile(path) as { document?: unknown };
  try {
    const document = content.document ?? content;
    const id = json.lenient(json.property("decision.id", json.string)).read(document);
    if (id === undefined)
      throw new Error("it is neither a value from Consul KV nor the output of `cluster explain --json`");
    return verifyDecisionOrThrow(id, Buffer.from(JSON.stringify(document)));
  } catch (error) {
    if (error instanceof CommandError) throw error;
    throw new UsageError(`${path} does not contain a decision: ${errorMessage(error)}`);
  }
}

/** Verifies the KV value of a decision and decodes it. Throws CommandError if verification fails. */
export function verifyDecisionOrThrow(id: string, value: Uint8Array): VerifiedDecision {
  const opened = verifyDecision(id, value);
  if (!opened.ok)
    throw new CommandError(
      "decision-verification",
      `decision ${id} fails verification: ${opened.reason}: ${opened.detail}`,
    );
  return { id, signed: opened.signed, document: JSON.parse(Buffer.from(value).toString("utf8")) };
}

/**
 * Explains in one line why a spawn chose its node. `policy` is the policy sent with the request. Returns undefined if
 * an earlier call placed the workload, or if the decision cannot be replayed with this policy alone. A failed replay is
 * not an error, because the workload runs regardless. It prints a warning if only some nodes have a price.
 */
export async function explainSpawn(
  { decision, decision_id: id, node }: SpawnResponse,
  policy: Uint8Array | undefined,
): Promise<string | undefined> {
  if ((decision?.length ?? 0) === 0 || !node) return undefined; // The workload has not been placed yet.
  const opened = verifyDecision(id ?? "", decision ?? new Uint8Array());
  if (!opened.ok) return undefined;
  return withReplay(opened.signed.record, policyLookupByHash(policy === undefined ? [] : [policy]), (replayed) => {
    if (!replayed.ok) return undefined;
    warnOfUnsetPrices(replayed.decision);
    return whyChosen(replayed.decision, node);
  }).catch((error: unknown) => {
    if (error instanceof WasmPolicyError) return undefined; // The module can miss its deadline on a busy host.
    throw error;
  });
}

/** Returns a lookup function for withReplay that finds one of these policies by its hash. */
export function policyLookupByHash(policies: readonly Uint8Array[]) {
  return async (hash: string) => policies.find((bytes) => policyHash(bytes) === hash);
}

/**
 * Replays a decision and passes the result to `use`, which may evaluate the policies again. WebAssembly modules are
 * closed afterwards. `bytesOf` returns a module's bytes by its hash.
 */
export async function withReplay<T>(
  record: DecisionRecord,
  bytesOf: (hash: string) => Promise<Uint8Array | undefined>,
  use: (replayed: ReplayResult) => Promise<T> | T,
): Promise<T> {
  const modules: Evaluator[] = [];
  const moduleOf = async ({ hash, name }: RecordedPolicy): Promise<Evaluator | undefined> => {
    const bytes = await bytesOf(hash);
    const opened = bytes === undefined ? undefined : openPolicy(bytes, name);
    if (opened?.ok !== true) return undefined;
    modules.push(opened.evaluator);
    return opened.evaluator;
  };
  try {
    return await use(await replay(record, moduleOf));
  } finally {
    for (const module of modules) await module.close?.();
  }
}
