/**
 * Handles the gRPC service Policies. It validates requests and passes them to policy-requests.ts. Stored documents are
 * returned exactly as they are in KV.
 */
import { status } from "@grpc/grpc-js";
import type { Caller } from "../../../api/guard/caller.js";
import { NOMAD_NAMESPACE_RULE, SELECTOR_RULE } from "../../../policy/file/service-selector.js";
import { DECISION_ID_RULE } from "../../../policy/decision/decision-document.js";
import { POLICY_HASH_RULE, POLICY_NAME_RULE } from "../../../policy/stored-policy.js";
import { type ibrl, cluster } from "../../../proto/messages.js";
import type { PolicyRequestHandler } from "../policies/policy-requests.js";
import type { StoredDocument, StoredRecords } from "../stored-records.js";
import type { PoliciesDefinition } from "../../../api/messages/service-definition.js";
import { CallError, type Handlers } from "../../../api/server/calls.js";
import { type EventRegistration, eventHandler } from "../../../api/server/event-calls.js";
import { policyMessage } from "../../../beacon/records/codecs/state-codec.js";
import type { PolicyQueries, PolicyQuery } from "../policies/policy-queries.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import type { JobName } from "../../../agents/nomad/job-name.js";
import type { Instance, Instances } from "../targets/instance.js";
import { toPlacementError } from "../placement-error.js";

export interface PolicyService {
  requests: Pick<PolicyRequestHandler, "decide" | "put">;
  stored: StoredRecords;
  /** Returns the policy from --cluster-policy, or undefined if there is none. */
  clusterPolicy: () => StoredDocument | undefined;
  /** Resolves with true if the caller's Nomad token has the capability submit-job. Rejects with NomadError. */
  maySubmit: (nomadToken: string, signal: AbortSignal) => Promise<boolean>;
  /** Looks up the instances of each service. Rejects with ConsulError or NomadError. */
  services: (names: readonly string[], options: { signal: AbortSignal }) => Promise<Instances>;
  /** Resolves with undefined if Nomad has no such job. Rejects with NomadError. */
  rankedJob: (name: JobName, signal: AbortSignal) => Promise<StoredDocument | undefined>;
  /** Rejects with PlacementError, ConsulError or NomadError. */
  removePolicy: (name: string, signal: AbortSignal) => Promise<StoredDocument>;
}

const MAX_SERVICES = 64;

export function policyCalls(service: PolicyService): Handlers<typeof PoliciesDefinition> {
  return {
    Decide: async ({ policy, policy_name: name, job }, { signal }) => {
      const { id, document, warnings } = await service.requests.decide(
        { policy: policy ?? new Uint8Array(), name: name || "spawn", ...(job ? { job: requireJobId(job) } : {}) },
        { signal },
      );
      return { name: id, value: Buffer.from(document), policy_warnings: [...warnings] };
    },
    PutPolicy: async ({ name, policy }, caller) => {
      await requireOperator(service, "store", caller);
      const { signal, name: putBy = "" } = caller;
      const order = { name: name ?? "", bytes: policy ?? new Uint8Array(), putBy };
      const { warnings, ...stored } = await service.requests.put(order, { signal });
      return { ...stored, policy_warnings: [...warnings] };
    },
    RemovePolicy: async ({ name }, caller) => {
      await requireOperator(service, "remove", caller);
      return service.removePolicy(requireValidKeyPart("name", name ?? "", POLICY_NAME_RULE), caller.signal);
    },
    GetStored: async (query, { signal }) => ({ documents: await readStoredDocuments(service, query, signal) }),
    FindServices: async ({ names }, { signal }) => {
      const serviceNames = (names ?? []).map((name) => requireValidKeyPart("names", name, SELECTOR_RULE));
      if (serviceNames.length > MAX_SERVICES)
        throw new CallError(`names: at most ${MAX_SERVICES} are allowed, not ${serviceNames.length}`);
      const found = await service.services(serviceNames, { signal });
      const services = [...found].map(([name, instances]) => ({
        name,
        instances: instances.filter(({ unusable }) => unusable === undefined).map(instanceMessage),
        unusable_instances: instances.filter(({ unusable }) => unusable !== undefined).map(instanceMessage),
      }));
      return { services };
    },
  };
}

function instanceMessage({ node, zone = "", tags = [], unusable, unknownAddress = "" }: Instance) {
  return { node, zone, tags: [...tags], unusable: unusable ?? "", unknown_address: unknownAddress };
}

/** Policies decide where jobs run, so a Nomad token that can only read is not enough. */
async function requireOperator(
  { maySubmit }: PolicyService,
  verb: string,
  { by, nomadToken = "", signal }: Partial<Caller> & { signal: AbortSignal },
): Promise<void> {
  if (by === "nomad" && !(await maySubmit(nomadToken, signal)))
    throw new CallError(
      `to ${verb} a policy, your Nomad token needs submit-job in the sidecar's namespace`,
      status.PERMISSION_DENIED,
    );
}

async function readStoredDocuments(
  { stored, clusterPolicy, rankedJob }: PolicyService,
  query: ibrl.v1.StoredQuery.$Properties,
  signal: AbortSignal,
): Promise<StoredDocument[]> {
  const { decision, decision_for: job, policy, policy_hash: hash } = query;
  if (query.cluster_policy === true) return [clusterPolicy() ?? []].flat();
  if (query.eligibility === true) return stored.eligibility({ signal });
  const one = (name: string, value: Uint8Array | undefined): StoredDocument[] =>
    value === undefined ? [] : [{ name, value }];
  if (query.ranked_job) {
    const namespace = requireValidKeyPart("namespace", query.ranked_job.namespace || "default", NOMAD_NAMESPACE_RULE);
    const jobId = requireJobId(query.ranked_job.id ?? "");
    const found = await rankedJob({ namespace, jobId }, signal).catch((error: unknown) => {
      throw toPlacementError(error);
    });
    return found === undefined ? [] : [found];
  }
  if (decision)
    return one(
      decision,
      await stored.decision(requireValidKeyPart("decision", decision, DECISION_ID_RULE), { signal }),
    );
  if (job) return [(await stored.decisionFor(requireJobId(job), { signal })) ?? []].flat();
  if (policy)
    return one(policy, await stored.policy(requireValidKeyPart("policy", policy, POLICY_NAME_RULE), { signal }));
  if (hash)
    return one(hash, await stored.policyBytes(requireValidKeyPart("policy_hash", hash, POLICY_HASH_RULE), { signal }));
  return stored.policies({ signal });
}

/** Throws CallError unless the value matches the rule. The check matters because the value becomes part of a KV key. */
function requireValidKeyPart(field: string, value: string, rule: RegExp): string {
  if (!rule.test(value)) throw new CallError(`${field}: ${JSON.stringify(value.slice(0, 80))} is not valid`);
  return value;
}

/** Throws CallError for a job ID that is over 1,024 characters long, or has white space or NUL, which Nomad forbids. */
function requireJobId(job: string): string {
  if (job.length > 1_024 || /[\s\0]/.test(job)) throw new CallError("job: is not a valid Nomad job ID");
  return job;
}

/**
 * Handles the event POLICY_QUERY, which asks for the policy that applies. The response has the policy of the workload
 * `workload_id`, else of the node `context["node"]`, else of this sidecar. `policy_type` is "cluster", "spawn" or
 * empty.
 */
export function policyQueryEvent(queries: PolicyQueries): EventRegistration {
  return eventHandler(
    cluster.services.api.ClusterEvent.POLICY_QUERY,
    ["PolicyQuery", "PolicyContext"],
    async (asked, signal) => policyMessage(await queries.answer(parsePolicyQuery(asked), { signal })),
  );
}

function parsePolicyQuery({
  workload_id: workload,
  policy_type: type,
  context,
}: cluster.services.api.PolicyQuery): PolicyQuery {
  const node = context["node"];
  if (type !== "" && type !== "cluster" && type !== "spawn")
    throw new CallError(`policy_type ${JSON.stringify(type)} is not cluster or spawn`);
  if (workload === "" && type === "spawn") throw new CallError("policy_type spawn needs a workload_id");
  const role: PolicyQuery["role"] = type === "" ? undefined : type;
  return omitUndefined({ workload: workload || undefined, node, role });
}
