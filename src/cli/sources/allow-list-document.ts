/** Reads the allow-list from Consul KV. */
import type { ConsulApi, ReadOptions } from "../../agents/consul/api.js";
import { allowListKey } from "../../beacon/records/consul-documents.js";

/** Returns the unverified allow-list, or null if KV has none. Rejects with ConsulError. */
export async function readAllowListDocument(
  consul: Pick<ConsulApi, "kvGet">,
  datacenter: string,
  options: ReadOptions = {},
): Promise<{ document: Uint8Array; modifyIndex: string } | null> {
  const { value } = await consul.kvGet(allowListKey(datacenter), { ...options, datacenter });
  return value === null ? null : { document: value.value, modifyIndex: value.modifyIndex };
}
