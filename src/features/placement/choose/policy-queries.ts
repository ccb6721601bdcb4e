/**
 * Answers which policy applies: this sidecar's, the one that a node publishes, or the one by which a workload was
 * placed. All answers come from signed records that were verified. The policy's bytes are read with stored-records.ts.
 */
import { isTrusted } from "../../../beacon/trust/node-view.js";
import type { PolicyContext } from "../../../beacon/records/record.js";
import type { Role } from "../../../policy/decide.js";
import { verifyDecision } from "../../../policy/decision/decision-document.js";
import { readPolicy } from "../../../policy/file/policy-file.js";
import { policyContext } from "./cluster-policy.js";
import type { CallOptions } from "../../../agents/consul/api.js";
import type { Parts } from "../parts.js";

export interface PolicyQuestion {
  node?: string;
  /** ID of a Nomad job or an allocation. Its last decision counts. */
  workload?: string;
  /** A workload can have two policies. Default: the one that gave the score. */
  role?: Role;
}

export class PolicyQueryError extends Error {
  override readonly name = "PolicyQueryError";
  constructor(
    readonly code: "not-found" | "unverified",
    message: string,
  ) {
    super(message);
  }
}

export class PolicyQueries {
  constructor(private readonly deps: Pick<Parts, "clusterPolicy" | "nodes" | "stored">) {}

  /** Rejects with PolicyQueryError or ConsulError. */
  async answer({ node, workload, role }: PolicyQuestion, options: CallOptions = {}): Promise<PolicyContext> {
    if (workload !== undefined) return this.#ofWorkload(workload, role, options);
    if (node === undefined) return found(this.deps.clusterPolicy?.context, "this sidecar has no cluster policy");
    const view = (await this.deps.nodes()).find(({ name }) => name === node);
    if (view === undefined || !isTrusted(view.trust))
      throw new PolicyQueryError("not-found", `this sidecar knows no trusted node ${JSON.stringify(node)}`);
    return found(view.state?.record.policy, `the node record of ${node} names no cluster policy`);
  }

  async #ofWorkload(workload: string, role: Role | undefined, options: CallOptions): Promise<PolicyContext> {
    const all = (await this.deps.nodes()).flatMap(({ trust, state }) =>
      isTrusted(trust) ? (state?.record.workloads ?? []) : [],
    );
    const sources = all.flatMap(({ id, job, source }) =>
      source !== undefined && (id === workload || job === workload) ? [source] : [],
    );
    const { decisionId } = found(
      sources.sort((a, b) => b.generation - a.generation)[0],
      `no workload ${JSON.stringify(workload)} was placed by a decision`,
    );
    const value = found(
      await this.deps.stored.decision(decisionId, options),
      `decision ${decisionId} is no longer in Consul KV`,
    );
    const opened = verifyDecision(decisionId, value);
    if (!opened.ok)
      throw new PolicyQueryError(
        "unverified",
        `decision ${decisionId} fails verification: ${opened.reason}: ${opened.detail}`,
      );
    const { policies } = opened.signed.record;
    const policy = found(
      role === undefined ? policies.at(-1) : policies.find((one) => one.role === role),
      `decision ${decisionId} has no ${role ?? ""} policy`,
    );
    const read = policy.file === undefined ? undefined : readPolicy(policy.file);
    return policyContext(policy, read?.ok === true ? read.file.policy.tags : []);
  }
}

function found<T>(value: T | undefined, otherwise: string): T {
  if (value === undefined) throw new PolicyQueryError("not-found", otherwise);
  return value;
}
