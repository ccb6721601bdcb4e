/**
 * Looks up which policy applies: this sidecar's, the one that a node publishes, or the one that placed a workload.
 * Results about other nodes and workloads come from verified signed records. stored-records.ts reads the policy's
 * bytes.
 */
import { isTrusted, type NodeView } from "../../../beacon/trust/node-view.js";
import type { PolicyContext } from "../../../beacon/records/record.js";
import type { PolicyRole } from "../../../policy/decide.js";
import { verifyDecision } from "../../../policy/decision/decision-document.js";
import { readPolicy } from "../../../policy/file/policy-file.js";
import { toPublishedPolicySummary, type ClusterPolicy } from "./cluster-policy.js";
import type { CallOptions } from "../../../agents/consul/api.js";
import type { StoredRecords } from "../stored-records.js";

export interface PolicyQuery {
  node?: string;
  /** The ID is that of a Nomad job or an allocation. The workload's latest decision is used. */
  workload?: string;
  /** The role selects the cluster's policy or the spawn request's. The default is the policy that scored the nodes. */
  role?: PolicyRole;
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

export interface PolicyQueriesDeps {
  clusterPolicy: ClusterPolicy | undefined;
  nodes: () => Promise<NodeView[]>;
  stored: Pick<StoredRecords, "decision">;
}

export class PolicyQueries {
  constructor(private readonly deps: PolicyQueriesDeps) {}

  /**
   * Returns the policy of the workload or node, or this sidecar's if the query names neither. Rejects with
   * PolicyQueryError or ConsulError.
   */
  async answer({ node, workload, role }: PolicyQuery, options: CallOptions = {}): Promise<PolicyContext> {
    if (workload !== undefined) return this.#policyOfWorkload(workload, role, options);
    if (node === undefined) return requireFound(this.deps.clusterPolicy?.context, "this sidecar has no cluster policy");
    const view = (await this.deps.nodes()).find(({ name }) => name === node);
    if (view === undefined || !isTrusted(view.trust))
      throw new PolicyQueryError(
        "not-found",
        `the node ${JSON.stringify(node)} is unknown to this sidecar, or is not trusted`,
      );
    return requireFound(view.state?.record.policy, `the node record of ${node} has no cluster policy`);
  }

  async #policyOfWorkload(
    workload: string,
    role: PolicyRole | undefined,
    options: CallOptions,
  ): Promise<PolicyContext> {
    const all = (await this.deps.nodes()).flatMap(({ trust, state }) =>
      isTrusted(trust) ? (state?.record.workloads ?? []) : [],
    );
    const sources = all.flatMap(({ id, job, source }) =>
      source !== undefined && (id === workload || job === workload) ? [source] : [],
    );
    const { decisionId } = requireFound(
      sources.sort((a, b) => b.generation - a.generation)[0],
      `no workload ${JSON.stringify(workload)} was placed by a decision`,
    );
    const value = requireFound(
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
    const policy = requireFound(
      role === undefined ? policies.at(-1) : policies.find((one) => one.role === role),
      `decision ${decisionId} has no ${role ?? ""} policy`,
    );
    const read = policy.file === undefined ? undefined : readPolicy(policy.file);
    return toPublishedPolicySummary(policy, read?.ok === true ? read.file.policy.tags : []);
  }
}

function requireFound<T>(value: T | undefined, otherwise: string): T {
  if (value === undefined) throw new PolicyQueryError("not-found", otherwise);
  return value;
}
