/**
 * Tells a Consul server that leaves gracefully from a dead one, and retires it in the roster. Both end as `left`, and
 * autopilot can be too quick for anybody to see the dead one `failed`. But a leaving server runs on for 8 s, to spread
 * the news and drain its calls, so a poll every 5 s finds its gossip port open.
 */
import { undefinedOnError } from "../../../agents/agent-error.js";
import type { ConsulApi, Member } from "../../../agents/consul/api.js";
import type { Self } from "../../../sidecar/self/self.js";
import { retireInRoster } from "../../../sidecar/view/retire-node.js";

export interface LeavingServersDeps {
  consul: Pick<ConsulApi, "members" | "kvGet" | "kvPut">;
  self: Pick<Self, "nodeRef">;
  /** Tests the member's gossip port. It must not reject. */
  isAgentRunning: (member: Member) => Promise<boolean>;
}

export class LeavingServers {
  #alive = new Set<string>();
  /** These servers have left, but Consul may need a new leader before that can be stored. */
  readonly #unstored = new Set<string>();
  #poolSize: number | undefined;

  constructor(private readonly deps: LeavingServersDeps) {}

  /** Reads the members only if their number has changed. Rejects with ConsulError. */
  async updateIfResized(poolSize: number, signal: AbortSignal): Promise<void> {
    if (poolSize !== this.#poolSize) await this.update(await this.deps.consul.members({ signal }), signal);
    this.#poolSize = poolSize;
  }

  /** Rejects with ConsulError. */
  async update(members: readonly Member[], signal: AbortSignal): Promise<void> {
    const { consul, self, isAgentRunning } = this.deps;
    const servers = members.filter(({ serverId }) => serverId !== undefined);
    const justLeft = servers.filter(({ name, status }) => this.#alive.has(name) && hasLeft(status));
    this.#alive = new Set(servers.filter(({ status }) => status === "alive").map(({ name }) => name));
    for (const server of justLeft) if (await isAgentRunning(server)) this.#unstored.add(server.name);
    for (const node of this.#unstored) {
      if (self.nodeRef !== undefined && !this.#alive.has(node))
        await undefinedOnError("permission", retireInRoster(consul, { ...self.nodeRef, node }, { signal }));
      this.#unstored.delete(node);
    }
  }
}

export function hasLeft(status: Member["status"] | undefined): boolean {
  return status === "leaving" || status === "left";
}
