/**
 * Records in Consul KV which policies can have keys in Nomad. A later leader removes the keys of those that it does not
 * rank by, and never has to ask Nomad if there are none.
 */
import * as json from "../../../../base/json/json-fields.js";
import type { ConsulApi } from "../../../../agents/consul/api.js";
import { placementPrefix } from "../../../../beacon/records/consul-documents.js";

/** Up to release 0.13, the policies that a pattern matches are stored under a key of their own. */
const KEYS = { matched: "matched-ranks", named: "ranks" } as const;

const policyNames = json.property("policies", json.validItems(json.string));

type Kv = Pick<ConsulApi, "kvGet" | "kvPut" | "kvDelete">;

export interface WrittenPolicies {
  names: string[];
  /** Replaces the names. Rejects with ConsulError. */
  store(names: readonly string[]): Promise<void>;
}

/** Rejects with ConsulError. */
export async function readWrittenPolicies(
  consul: Kv,
  datacenter: string,
  signal: AbortSignal,
): Promise<WrittenPolicies> {
  const matched = await readList(consul, placementPrefix(datacenter) + KEYS.matched, signal);
  const named = await readList(consul, placementPrefix(datacenter) + KEYS.named, signal);
  return {
    names: [...new Set([...matched.names, ...named.names])],
    store: async (names) => {
      await named.store(names.toSorted());
      await matched.store([]);
    },
  };
}

/** Records that no ranks are left in Nomad, for a caller that has removed them. Rejects with ConsulError. */
export async function forgetWrittenPolicies(consul: Pick<Kv, "kvDelete">, datacenter: string): Promise<void> {
  for (const key of Object.values(KEYS)) await consul.kvDelete(placementPrefix(datacenter) + key);
}

async function readList(consul: Kv, key: string, signal: AbortSignal) {
  const { value } = await consul.kvGet(key, { signal });
  const names = json.parse(value?.value, policyNames) ?? [];
  const store = async (policies: readonly string[]) => {
    if (policies.join() === names.join()) return;
    if (policies.length === 0) await consul.kvDelete(key, { signal });
    else await consul.kvPut(key, JSON.stringify({ policies }), { signal });
  };
  return { names, store };
}
