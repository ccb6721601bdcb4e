/** Asks the Consul and Nomad servers of a soak, any of which can be down. */
import type { LocalNode } from "../../../src/dev/local-cluster.js";

/** The sidecars promise this average at any cluster size. */
export const MAX_WRITES_PER_S = 32;

export async function leaderOf(servers: readonly LocalNode[], program: "consul" | "nomad"): Promise<LocalNode> {
  const address = await Promise.any(servers.map((each) => each[program]!.getJson<string>("/v1/status/leader")));
  const found = servers.find(
    (each) => address === `${each.address}:${String(each.ports[program === "consul" ? "consulRpc" : "nomadRpc"])}`,
  );
  if (found === undefined) throw new Error(`no node is ${program}'s leader: ${address}`);
  return found;
}

/** Returns the last index of Consul's Raft log, which counts the writes of all clients. */
export async function raftIndex(servers: readonly LocalNode[]): Promise<number> {
  const { Stats } = await Promise.any(
    servers.map(({ consul }) => consul.getJson<{ Stats: { raft: { last_log_index: string } } }>("/v1/agent/self")),
  );
  return Number(Stats.raft.last_log_index);
}
