/** Reads the results of placement from real agents: who serves, who leads, what it has done, and the ranks. */
import { leaderLockKey } from "../../src/features/placement/leader/leader-lock.js";
import { ledgerKey } from "../../src/features/placement/leader/ledger-key.js";
import { type Ledger, parseLedger } from "../../src/features/steering/ledger.js";
import { rankKey } from "../../src/features/steering/ranks/rank.js";

const DATACENTER = "dc1";

interface Consul {
  getJson<T>(path: string): Promise<T>;
}

/** Returns the node of each passing instance of the service, sorted by name. */
export async function passingNodes(consul: Consul, service: string, tag?: string): Promise<string[]> {
  const path = `/v1/health/service/${service}?passing${tag === undefined ? "" : `&tag=${tag}`}`;
  const instances = await consul.getJson<{ Node: { Node: string } }[]>(path);
  return instances.map(({ Node }) => Node.Node).sort();
}

/** Returns the name in the placement leader's lock. */
export async function placementLeader(consul: Consul): Promise<string> {
  return (await consul.getJson<{ node: string }>(`/v1/kv/${leaderLockKey(DATACENTER)}?raw`)).node;
}

/** Rejects if no leader has written the ledger yet. */
export async function storedLedger(consul: Consul): Promise<Ledger> {
  const key = ledgerKey(DATACENTER);
  const [{ Value }] = await consul.getJson<[{ Value: string }]>(`/v1/kv/${key}`);
  return parseLedger(key, Buffer.from(Value, "base64"));
}

/** Returns one character for each Nomad client: its rank by the policy, or "-". */
export function ranksOf(clients: readonly { Meta: Record<string, string> }[], policy: string): string {
  return clients.map(({ Meta }) => Meta[rankKey(policy)] ?? "-").join("");
}

/** Returns a pattern for the result of ranksOf(). Each argument is one host's rank, or a list of the ranks that it may have. */
export function ranksByHost(...hosts: readonly (number | readonly number[] | "any")[]): RegExp {
  return new RegExp(`^${hosts.map((rank) => (rank === "any" ? "." : `[${[rank].flat().join("")}]`)).join("")}$`);
}
