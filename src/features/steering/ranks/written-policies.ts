/**
 * Records in Consul KV which policies can have keys in Nomad. A later leader removes the keys of those that it does not
 * rank by, and never has to ask Nomad if there are none.
 */
import type { ConsulApi } from "../../../agents/consul/api.js";
import { parseObject } from "../../../beacon/json/read-json.js";
import { placementPrefix } from "../../../beacon/records/consul-documents.js";

function writtenPoliciesKey(datacenter: string): string {
  return `${placementPrefix(datacenter)}ranks`;
}

/** Rejects with ConsulError. */
export async function readWrittenPolicies(
  consul: Pick<ConsulApi, "kvGet">,
  datacenter: string,
  signal: AbortSignal,
): Promise<string[]> {
  const { value } = await consul.kvGet(writtenPoliciesKey(datacenter), { signal });
  const policies = parseObject(value?.value ?? "")?.["policies"];
  return Array.isArray(policies) ? policies.filter((name) => typeof name === "string") : [];
}

/** Rejects with ConsulError. */
export async function storeWrittenPolicies(
  consul: Pick<ConsulApi, "kvPut" | "kvDelete">,
  datacenter: string,
  policies: readonly string[],
  signal: AbortSignal,
): Promise<void> {
  const key = writtenPoliciesKey(datacenter);
  if (policies.length === 0) await consul.kvDelete(key, { signal });
  else await consul.kvPut(key, JSON.stringify({ policies }), { signal });
}
