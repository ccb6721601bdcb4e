/** Removes a dead node from each place that would make a reader miss it: Consul's members, its records and the roster. */
import type { CallOptions } from "../../agents/consul/api.js";
import type { ConsulConnection } from "../../agents/consul/connect.js";
import { applyInOrder, deleteOperations } from "../../agents/consul/kv-transactions.js";
import { NODES_PREFIX } from "../../beacon/records/consul-documents.js";
import type { NodeRef } from "../self/self.js";
import { decodeRoster, rosterKey } from "./roster.js";

type Consul = Pick<
  ConsulConnection,
  "self" | "members" | "forceLeave" | "kvGet" | "kvKeys" | "kvPut" | "kvDelete" | "kvTxn"
>;

/** It can be repeated after a failure. Rejects with ConsulError. */
export async function retireNode(
  consul: Consul,
  { node, datacenter }: NodeRef,
): Promise<"retired" | "alive" | "unknown" | "other-datacenter"> {
  if ((await consul.self()).datacenter !== datacenter) return "other-datacenter";
  const member = (await consul.members()).find(({ name }) => name === node);
  if (member?.status === "alive") return "alive";
  // This read needs a leader, so nothing is removed on the word of an agent that is cut off.
  const { value: keys } = await consul.kvKeys(`${NODES_PREFIX}${node}/`, { consistency: "consistent" });
  if (member !== undefined) await consul.forceLeave(node);
  await applyInOrder(consul, deleteOperations(keys));
  const wasInRoster = await retireInRoster(consul, { node, datacenter });
  return member === undefined && keys.length === 0 && !wasInRoster ? "unknown" : "retired";
}

/** Returns false if the roster does not have the node. Rejects with ConsulError. */
export async function retireInRoster(
  consul: Pick<Consul, "kvGet" | "kvPut">,
  { node, datacenter }: NodeRef,
  options: CallOptions = {},
): Promise<boolean> {
  const key = rosterKey(datacenter);
  for (;;) {
    const { value: entry } = await consul.kvGet(key, options);
    const roster = decodeRoster(entry);
    if (entry === null || roster === undefined) return false;
    if ([...roster.servers, ...roster.missingClients].every((one) => one.node !== node)) return false;
    const servers = roster.servers.map((one) => (one.node === node ? { ...one, isRetired: true } : one));
    const missingClients = roster.missingClients.filter((one) => one.node !== node);
    const value = JSON.stringify({ ...roster, servers, missingClients });
    if (await consul.kvPut(key, value, { ...options, cas: entry.modifyIndex })) return true;
  }
}
