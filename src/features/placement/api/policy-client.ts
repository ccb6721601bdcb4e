/**
 * Calls the gRPC service Policies for the command line, which verifies the responses. Each call rejects with ApiError.
 */
import type { JobName } from "../../../agents/nomad/job-name.js";
import type { Instance, Instances } from "../targets/instance.js";
import type { ibrl } from "../../../proto/messages.js";
import type { StoredDocument, StoredRecords } from "../stored-records.js";
import { ApiError } from "../../../api/messages/api-error.js";
import { callSidecar } from "../../../api/client/client.js";
import type { CallOptions } from "../../../api/client/grpc-call.js";
import { PoliciesDefinition } from "../../../api/messages/service-definition.js";
import type { DecideRequest } from "../policies/policy-requests.js";

/** Before it removes a policy, the sidecar reads every Nomad job. */
const REMOVAL_TIMEOUT_MS = 120_000;

/** Asks the sidecar to rank the nodes by the policy, and to sign and store the decision. */
export async function requestDecision(order: DecideRequest, options: CallOptions): Promise<StoredDocument> {
  const request = { policy: order.policy, policy_name: order.name, job: order.job ?? "" };
  return documentOf(await callSidecar(PoliciesDefinition.Decide, request, options));
}

export async function putPolicy(name: string, policy: Uint8Array, options: CallOptions): Promise<StoredDocument> {
  return documentOf(await callSidecar(PoliciesDefinition.PutPolicy, { name, policy }, options));
}

export async function requestRemoval(name: string, options: CallOptions): Promise<void> {
  await callSidecar(PoliciesDefinition.RemovePolicy, { name }, { timeoutMs: REMOVAL_TIMEOUT_MS, ...options });
}

export async function findServices(names: readonly string[], options: CallOptions): Promise<Instances> {
  const { services } = await callSidecar(PoliciesDefinition.FindServices, { names: [...names] }, options);
  return new Map((services ?? []).map((place) => [place.name ?? "", instancesOf(place)]));
}

function instancesOf(place: ibrl.v1.ServicePlace.$Properties): Instance[] {
  const all = [...(place.instances ?? []), ...(place.unusable_instances ?? [])];
  return all.map(({ node, zone, tags, unusable, unknown_address: address }) => ({
    node: node ?? "",
    zone: zone || undefined,
    tags: tags ?? [],
    unusable: (unusable || undefined) as Instance["unusable"],
    unknownAddress: address || undefined,
  }));
}

/** Returns the policy from the sidecar's --cluster-policy, or undefined if it has none. */
export async function fetchClusterPolicy(options: CallOptions): Promise<StoredDocument | undefined> {
  try {
    return (await fetchStored({ cluster_policy: true }, options))[0];
  } catch (error) {
    // This server has no Policies service.
    if (error instanceof ApiError && error.code === "unimplemented") return undefined;
    throw error;
  }
}

export function fetchRankedJob({ namespace, jobId }: JobName, options: CallOptions): Promise<StoredDocument[]> {
  return fetchStored({ ranked_job: { namespace, id: jobId } }, options);
}

/** Returns a reader of stored documents that asks a sidecar instead of Consul. */
export function storedRecordsViaSidecar(options: CallOptions): StoredRecords {
  const ask = async (query: ibrl.v1.StoredQuery.$Properties, limit: Pick<CallOptions, "timeoutMs"> = {}) =>
    fetchStored(query, { ...options, ...limit });
  const one = async (query: ibrl.v1.StoredQuery.$Properties) => (await ask(query))[0]?.value;
  return {
    decision: (decision) => one({ decision }),
    decisionFor: async (job) => (await ask({ decision_for: job }))[0],
    policy: (policy) => one({ policy }),
    policyBytes: (hash) => one({ policy_hash: hash }),
    policies: () => ask({}),
    eligibility: ({ timeoutMs } = {}) => ask({ eligibility: true }, timeoutMs === undefined ? {} : { timeoutMs }),
  };
}

async function fetchStored(query: ibrl.v1.StoredQuery.$Properties, options: CallOptions): Promise<StoredDocument[]> {
  const { documents } = await callSidecar(PoliciesDefinition.GetStored, query, options);
  return (documents ?? []).map(documentOf);
}

function documentOf({ name, value }: ibrl.v1.StoredDocument.$Properties): StoredDocument {
  return { name: name ?? "", value: value ?? new Uint8Array() };
}
