/**
 * Handles clients' policy requests: ranks the cluster's nodes by a policy, or stores a policy in KV. This node signs
 * both results, and places nothing. api/guard/caller.ts checks who may call.
 */
import type { NodeView } from "../../../beacon/trust/node-view.js";
import type { SealedDecision } from "../../../policy/decision/decision-document.js";
import type { Evaluator } from "../../../policy/evaluate/evaluator.js";
import { openPolicy } from "../../../policy/open-policy.js";
import {
  MAX_STORED_POLICY_BYTES,
  POLICY_NAME_RULE,
  policyBytesKey,
  policyHash,
  policyNameKey,
  signStoredPolicy,
} from "../../../policy/stored-policy.js";
import type { WasmHostOptions } from "../../../policy/wasm/wasm-host.js";
import { problemText } from "../../../policy/wording.js";
import type { CallOptions, ConsulApi } from "../../../agents/consul/api.js";
import type { Clock } from "../../../runtime/clock.js";
import type { Self } from "../../../sidecar/self/self.js";
import { PlacementError } from "../placement-error.js";
import type { Decisions } from "./decisions.js";
import type { StoredDocument } from "../stored-records.js";

export interface DecideRequest {
  policy: Uint8Array;
  /** If the policy is a WebAssembly module, it gets this name, because a module has no name of its own. */
  name: string;
  job?: string;
}

interface PutRequest {
  name: string;
  bytes: Uint8Array;
  putBy: string;
}

/** Each warning names a part of the submitted policy that has no effect. */
export interface PolicyWarnings {
  warnings: readonly string[];
}

export interface PolicyRequestsDeps {
  consul: Pick<ConsulApi, "kvPut">;
  decisions: Pick<Decisions, "make" | "store">;
  self: Pick<Self, "identity">;
  nodes: () => Promise<NodeView[]>;
  clock: Pick<Clock, "nowMs">;
  wasm: WasmHostOptions;
}

export class PolicyRequestHandler {
  constructor(private readonly deps: PolicyRequestsDeps) {}

  /**
   * Ranks the nodes, then signs and stores the decision. Rejects with PlacementError, WasmPolicyError or ConsulError.
   */
  async decide(
    { policy, name, job }: DecideRequest,
    options: CallOptions = {},
  ): Promise<SealedDecision & PolicyWarnings> {
    const { decisions, nodes, wasm } = this.deps;
    const { evaluator: spawn, warnings } = requireValidPolicy(policy, name, wasm);
    try {
      const { sealed } = await decisions.make({ nodes: await nodes(), spawn, request: { job } }, options);
      await decisions.store(sealed, options);
      return { ...sealed, warnings };
    } finally {
      await spawn.close?.();
    }
  }

  put(request: PutRequest, options: CallOptions = {}): Promise<StoredDocument & PolicyWarnings> {
    return storePolicy(this.deps, request, options);
  }
}

interface StorePolicyDeps extends Pick<PolicyRequestsDeps, "consul" | "clock" | "wasm"> {
  self: { identity: Parameters<typeof signStoredPolicy>[1] };
}

/**
 * Stores a policy under a name. It writes the bytes first, so that a name never points to a missing policy. Rejects
 * with PlacementError or ConsulError.
 */
export async function storePolicy(
  { consul, self, clock, wasm }: StorePolicyDeps,
  { name, bytes, putBy }: PutRequest,
  options: CallOptions = {},
): Promise<StoredDocument & PolicyWarnings> {
  if (!POLICY_NAME_RULE.test(name))
    throw new PlacementError(
      "invalid",
      `${JSON.stringify(name)} is not a valid policy name. Use 1 to 64 letters, digits, . _ -, and begin with a letter or digit`,
    );
  if (bytes.length > MAX_STORED_POLICY_BYTES)
    throw new PlacementError(
      "invalid",
      `the policy is too large: ${bytes.length} bytes, limit ${MAX_STORED_POLICY_BYTES}`,
    );
  const { evaluator, warnings } = requireValidPolicy(bytes, name, wasm);
  const hash = policyHash(bytes);
  const kind = evaluator.file === undefined ? "module" : "file";
  const document = signStoredPolicy(
    { name, kind, hash, sizeBytes: bytes.length, putAtMs: clock.nowMs(), putBy },
    self.identity,
  );
  await consul.kvPut(policyBytesKey(hash), bytes, options);
  await consul.kvPut(policyNameKey(name), document, options);
  return { name, value: Buffer.from(document), warnings };
}

function requireValidPolicy(
  bytes: Uint8Array,
  name: string,
  wasm: WasmHostOptions,
): { evaluator: Evaluator } & PolicyWarnings {
  const policy = openPolicy(bytes, name, wasm);
  if (policy.ok) return { evaluator: policy.evaluator, warnings: policy.warnings.map(problemText) };
  throw new PlacementError("invalid", `the policy is not valid: ${policy.problems.map(problemText).join("; ")}`);
}
