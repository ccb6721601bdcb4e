/**
 * A decision that a sidecar signed and stored: asked for, fetched or read from a file, verified, and recomputed from
 * its record.
 */
import type { Signed } from "../../beacon/records/envelope.js";
import { isTrusted, type NodeView } from "../../beacon/trust/node-view.js";
import { omitUndefined } from "../../beacon/omit-undefined.js";
import { DECISION_ID_RULE, verifyDecision } from "../../policy/decision/decision-document.js";
import type { DecisionRecord, RecordedPolicy } from "../../policy/decision/decision-record.js";
import { policyHash } from "../../policy/stored-policy.js";
import type { Evaluator } from "../../policy/evaluate/evaluator.js";
import { openPolicy } from "../../policy/open-policy.js";
import { replay, type Replay } from "../../policy/decision/replay.js";
import type { SpawnAnswer } from "../../features/placement/api/workload-client.js";
import { EXPORT_BYTES, readJsonFile } from "../../agents/read-file.js";
import type { StoredRecords } from "../../features/placement/choose/stored-records.js";
import type { WorkloadStatus } from "../../features/placement/workload-status.js";
import { CommandError } from "../command/command-error.js";
import { UsageError } from "../command/failure.js";
import { callerAt, type CallerFlags } from "../flags/sidecar-flags.js";
import type { LiveOptions } from "./live-decision.js";
import { whyChosen } from "../../policy/why.js";
import { type FoundPolicy, loadPolicy } from "./policy-source.js";
import { type Source, withSource } from "./source.js";
import { jobIdOf } from "./workload-id.js";
import { WasmPolicyError } from "../../policy/wasm/wasm-host.js";

export interface KeptDecision {
  id: string;
  signed: Signed<DecisionRecord>;
  /** As it is in KV. */
  document: unknown;
}

/**
 * Has the sidecar decide over the cluster as it sees it, sign the decision and keep it. Rejects with CommandError,
 * UsageError or ApiError.
 */
export async function recordDecision(
  what: string,
  options: LiveOptions & CallerFlags,
): Promise<{ kept: KeptDecision; policy: FoundPolicy }> {
  const { askToDecide } = await import("../../features/placement/api/policy-client.js");
  const call = { ...callerAt(options), quiet: true };
  const policy = await withSource(options, ({ stored }) => loadPolicy(what, stored));
  const order = omitUndefined({ policy: policy.bytes, name: policy.name, job: await jobIdOf(options) });
  const { name, value } = await askToDecide(order, call);
  const kept = verifiedDecision(name, value);
  const by = kept.signed.record.policies.find(({ role }) => role === "spawn");
  if (by?.hash !== policyHash(policy.bytes))
    throw new CommandError(
      "decision-verification",
      `the sidecar decided by another policy: sha256 ${by?.hash ?? "none"}`,
    );
  return { kept, policy };
}

export interface FoundDecision {
  kept: KeptDecision;
  /** Of the workload that was placed by it, if Nomad still has that. */
  workload: WorkloadStatus | undefined;
}

/**
 * `what` is a decision's ID, or a workload: one that Nomad knows, one that runs by the nodes' signed records, or else
 * one for which a decision is kept, such as after a dry run. Rejects with CommandError or UsageError, and as the
 * source does.
 */
export async function findDecision(
  what: string,
  { stored, workloads }: Pick<Source, "stored" | "workloads">,
  nodes: readonly NodeView[],
): Promise<FoundDecision> {
  if (DECISION_ID_RULE.test(what)) {
    const kept = await decisionWith(what, stored);
    const { job } = kept.signed.record;
    const workload = job === undefined ? undefined : await statusIn(workloads, job);
    return { kept, workload: workload?.decisionId === what ? workload : undefined };
  }
  const workload = await statusIn(workloads, what);
  const id = workload?.decisionId ?? decisionOf(what, nodes);
  if (id !== undefined) return { kept: await decisionWith(id, stored), workload };
  const newest = await stored.decisionFor(what);
  if (newest === undefined)
    throw new UsageError(
      `${JSON.stringify(what)} is neither a decision ID (32 hex digits) nor a workload that was placed here`,
    );
  return { kept: verifiedDecision(newest.name, newest.value), workload };
}

/**
 * Finds a decision, and evaluates it again for `use`. `signer` is the node that the record names as its signer, if it is
 * among these nodes. Rejects as findDecision().
 */
export async function withFoundDecision<T>(
  what: string,
  source: Source,
  nodes: readonly NodeView[],
  use: (found: FoundDecision, replayed: Replay, signer: NodeView | undefined) => Promise<T> | T,
): Promise<T> {
  const found = await findDecision(what, source, nodes);
  const { record } = found.kept.signed;
  const signer = nodes.find(({ name }) => name === record.node);
  return withReplay(record, source.stored.policyBytes, (replayed) => use(found, replayed, signer));
}

/** If Nomad does not answer, the other ways may still find the decision. */
async function statusIn(workloads: Source["workloads"], id: string): Promise<WorkloadStatus | undefined> {
  try {
    return (await workloads(id))?.[0];
  } catch (error) {
    if (error instanceof Error && error.name === "ApiError") return undefined;
    throw error;
  }
}

async function decisionWith(id: string, stored: StoredRecords): Promise<KeptDecision> {
  const value = await stored.decision(id);
  if (value === undefined)
    throw new CommandError("no-decision", `there is no decision ${id} in Consul KV. Each node keeps its last 100.`);
  return verifiedDecision(id, value);
}

/**
 * By the signed states: of the allocations of a job or a name, or of one allocation, the decision of the last move.
 * Throws UsageError.
 */
function decisionOf(workload: string, nodes: readonly NodeView[]): string | undefined {
  const all = nodes.flatMap(({ trust, state }) => (isTrusted(trust) ? (state?.record.workloads ?? []) : []));
  const found = all.filter(({ id, job, source }) => [id, job, source?.name].includes(workload));
  const jobs = new Set(found.map(({ job }) => job));
  if (jobs.size > 1)
    throw new UsageError(`${jobs.size} workloads have the name ${workload}. Use an ID: ${[...jobs].join(", ")}`);
  const sources = found.flatMap(({ source }) => source ?? []);
  return sources.sort((a, b) => b.generation - a.generation)[0]?.decisionId;
}

/** From a file with a value from KV, or with the output of `cluster explain --json`. Rejects with CommandError. */
export async function decisionInFile(path: string): Promise<KeptDecision> {
  const content = readJsonFile(path, EXPORT_BYTES) as { document?: unknown };
  try {
    const document = (content.document ?? content) as { decision?: { id?: unknown } };
    if (typeof document.decision?.id !== "string")
      throw new Error("it is neither a value from Consul KV nor the output of `cluster explain --json`");
    return verifiedDecision(document.decision.id, Buffer.from(JSON.stringify(document)));
  } catch (error) {
    if (error instanceof CommandError) throw error;
    throw new UsageError(`${path} has no decision: ${error instanceof Error ? error.message : String(error)}`);
  }
}

/** Throws CommandError. */
export function verifiedDecision(id: string, value: Uint8Array): KeptDecision {
  const opened = verifyDecision(id, value);
  if (!opened.ok)
    throw new CommandError(
      "decision-verification",
      `decision ${id} fails verification: ${opened.reason}: ${opened.detail}`,
    );
  return { id, signed: opened.signed, document: JSON.parse(Buffer.from(value).toString("utf8")) };
}

/**
 * Why a spawn chose the node, in one line. `policy`: of the request. Undefined if an earlier call placed it, or if
 * the decision cannot be recomputed with this policy alone. It runs all the same, so this never fails.
 */
export async function whySpawned(
  { decision, decision_id: id, node }: SpawnAnswer,
  policy: Uint8Array | undefined,
): Promise<string | undefined> {
  if ((decision?.length ?? 0) === 0 || !node) return undefined; // it does not run yet
  const opened = verifyDecision(id ?? "", decision ?? new Uint8Array());
  if (!opened.ok) return undefined;
  return withReplay(opened.signed.record, among(policy === undefined ? [] : [policy]), (replayed) =>
    replayed.ok ? whyChosen(replayed.decision, node) : undefined,
  ).catch((error: unknown) => {
    if (error instanceof WasmPolicyError) return undefined; // such as its deadline, on a busy host
    throw error;
  });
}

/** For withReplay(): the one of these policies that has the hash. */
export function among(policies: readonly Uint8Array[]) {
  return async (hash: string) => policies.find((bytes) => policyHash(bytes) === hash);
}

/**
 * `use` can evaluate the decision's policies again. WebAssembly modules end after it. `bytesOf` returns a module by its
 * hash.
 */
export async function withReplay<T>(
  record: DecisionRecord,
  bytesOf: (hash: string) => Promise<Uint8Array | undefined>,
  use: (replayed: Replay) => Promise<T> | T,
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
