/** Joins the cluster of the local Consul agent, which tells the sidecar its node name, datacenter and address. */
import { stateKey } from "../../beacon/records/consul-documents.js";
import { type AgentSelf, type ConsulApi, ConsulError } from "../../agents/consul/api.js";
import type { Self } from "../self/self.js";
import { verifyStoredState } from "../watch/records/verification-cache.js";
import type { OwnPin } from "./own-key/own-pin.js";

export interface JoiningDeps {
  consul: Pick<ConsulApi, "kvGet">;
  self: Self;
  pin: Pick<OwnPin, "recover" | "isOwn">;
  advertiseAddr: string | undefined;
  /** Returns true if the agent with this gossip address runs on this host. Without the function, that is assumed. */
  isConsulHere?: ((member: string) => Promise<boolean>) | undefined;
}

/**
 * `cluster` means that the node has joined for the first time or through another agent, `address` that only its address
 * has changed, and undefined that nothing has changed. `other-host` means that it did not join, because the agent runs
 * on another host.
 */
export type JoinResult = "cluster" | "address" | "other-host" | undefined;

/**
 * Updates `self` from the agent's description of itself. It does not join through an agent on another host, because
 * the sidecar would pin its own key for that host. Rejects with ConsulError.
 */
export async function join(
  agent: AgentSelf,
  { consul, self, pin, advertiseAddr, isConsulHere }: JoiningDeps,
  signal: AbortSignal,
): Promise<JoinResult> {
  const { nodeName, nodeId, datacenter } = agent;
  const node = { node: nodeName, nodeId, datacenter, address: advertiseAddr ?? agent.address };
  const before = self.joined ? self.node : undefined;
  const isSameAgent = before?.node === nodeName && before.nodeId === nodeId && before.datacenter === datacenter;
  const isOtherHost =
    !isSameAgent &&
    advertiseAddr === undefined &&
    (await isConsulHere?.(agent.address)) === false &&
    !(await pin.isOwn(node, signal));
  self.problems.set("other-host", isOtherHost ? nodeName : undefined, { address: agent.address });
  if (isOtherHost) return "other-host";
  if (!isSameAgent || self.awaitsKey) self.awaitsKey = await pin.recover(node, self.awaitsKey, signal);
  if (!isSameAgent) {
    // The epoch must exceed that of the node's last record in KV, however old. Otherwise peers would reject new records
    // as outdated after the disk was restored from a backup.
    const stored = await readOwnState(consul, nodeName, signal);
    const opened = verifyStoredState(stored, node);
    if (opened.ok && self.isOwnKey(opened.verified.key.hex)) self.epoch.raiseAbove(opened.verified.record.epoch);
  }
  self.membership = { state: "joined", node, memberAddress: agent.address };
  if (!isSameAgent) return "cluster";
  return before.address === node.address ? undefined : "address";
}

async function readOwnState(consul: JoiningDeps["consul"], node: string, signal: AbortSignal) {
  try {
    return (await consul.kvGet(stateKey(node), { signal })).value;
  } catch (error) {
    // Without read permission, the node joins with the epoch from its disk. Other errors make the caller retry.
    if (error instanceof ConsulError && error.code === "permission") return null;
    throw error;
  }
}
