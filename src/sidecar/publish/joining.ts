/** Who this node is, by the Consul agent beside it. */
import { stateKey } from "../../beacon/records/consul-documents.js";
import { type AgentSelf, type ConsulApi, ConsulError } from "../../agents/consul/api.js";
import type { Self } from "../self/self.js";
import { readStored } from "../watch/received-records.js";
import type { OwnPin } from "./own-key/own-pin.js";

export interface JoiningDeps {
  consul: Pick<ConsulApi, "kvGet">;
  self: Self;
  pin: Pick<OwnPin, "recover" | "isOwn">;
  advertiseAddr: string | undefined;
  /** Whether the agent with this address in its gossip pool runs on this host. Default: it does. */
  isConsulHere?: (member: string) => Promise<boolean>;
}

/**
 * Takes the agent's answer. Returns what is new: the first agent that answers, or another one than before, makes the
 * node join its cluster. Returns `other-host` and does not join if the agent runs on another host, because the sidecar
 * would pin its own key for that host. Rejects with ConsulError while that cannot be asked.
 */
export async function join(
  agent: AgentSelf,
  { consul, self, pin, advertiseAddr, isConsulHere }: JoiningDeps,
  signal: AbortSignal,
): Promise<"cluster" | "address" | "other-host" | undefined> {
  const { nodeName, nodeId, datacenter } = agent;
  const node = { node: nodeName, nodeId, datacenter, address: advertiseAddr ?? agent.address };
  const before = self.joined ? self.node : undefined;
  const isKnown = before?.node === nodeName && before.nodeId === nodeId && before.datacenter === datacenter;
  const isOtherHost =
    !isKnown &&
    advertiseAddr === undefined &&
    (await isConsulHere?.(agent.address)) === false &&
    !(await pin.isOwn(node, signal));
  self.problems.set("other-host", isOtherHost ? nodeName : undefined, { address: agent.address });
  if (isOtherHost) return "other-host";
  if (!isKnown || self.awaitsKey) self.awaitsKey = await pin.recover(node, self.awaitsKey, signal);
  if (!isKnown) {
    // Above the epoch of this node's last record in KV: after a restored disk, peers would take new records for old
    // ones. At any age: only the order of the records matters here.
    const stored = await ownState(consul, nodeName, signal);
    const opened = readStored(stored, node);
    if (opened.ok && self.isOwnKey(opened.verified.key.hex)) self.epoch.raiseAbove(opened.verified.record.epoch);
  }
  self.node = node;
  self.joined = true;
  self.memberAddress = agent.address;
  if (!isKnown) return "cluster";
  return before.address === node.address ? undefined : "address";
}

async function ownState(consul: JoiningDeps["consul"], node: string, signal: AbortSignal) {
  try {
    return (await consul.kvGet(stateKey(node), { signal })).value;
  } catch (error) {
    // Without the right to read, the node starts without this precaution. Other errors may pass: it is tried again.
    if (error instanceof ConsulError && error.code === "permission") return null;
    throw error;
  }
}
