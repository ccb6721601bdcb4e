/** Tells from the agents' usual responses whether they have lost their servers, and sets up the tests of their ports. */
import type { ConsulApi, Member } from "../../agents/consul/api.js";
import { type NomadAgentSelf, NomadError } from "../../agents/nomad/api.js";
import type { Clock } from "../../runtime/clock.js";
import type { Runtime } from "../../runtime/runtime.js";
import { findNomadAdvertiser } from "./agent-faults/addresses.js";
import type { ConsulHealth } from "./consul-health.js";
import { type ServerPort, ServerPorts } from "./server-ports.js";
import { testTcpPort } from "./tcp-test.js";

/** Follows the responses of the Nomad client to /v1/agent/self, which the sidecar reads anyway. */
export class NomadContact {
  lostSinceMs: number | undefined;
  servers: readonly ServerPort[] = [];

  constructor(private readonly clock: Pick<Clock, "nowMs">) {}

  /** Passes the response or the error on. */
  async observe(response: Promise<NomadAgentSelf>): Promise<NomadAgentSelf> {
    try {
      const self = await response;
      const { servers = [], heartbeatOverdueMs } = self.isClient ? self : {};
      if (heartbeatOverdueMs === undefined || servers.length > 0) this.servers = servers;
      this.#setLost(heartbeatOverdueMs);
      return self;
    } catch (error) {
      // With ACLs, a client needs its servers to check the token. A client that is down has lost nothing.
      const code = error instanceof NomadError ? error.code : undefined;
      if (code !== "aborted") this.#setLost(code === "unreachable" || code === "permission" ? undefined : 0);
      throw error;
    }
  }

  #setLost(forMs: number | undefined): void {
    this.lostSinceMs = forMs === undefined ? undefined : (this.lostSinceMs ?? Math.round(this.clock.nowMs() - forMs));
  }
}

export interface ServerContactDeps {
  consul: Pick<ConsulApi, "members" | "serviceInstances">;
  consulHealth: Pick<ConsulHealth, "serversLostSinceMs" | "bindAddress">;
  nomad: NomadContact;
}

const MEMBERS_TIMEOUT_MS = 4_000;
/** The timeout allows for two retransmitted SYNs, so that a lossy link does not pass for a closed port. */
const TCP_TIMEOUT_MS = 4_000;

export function createServerPorts(
  { consul, consulHealth, nomad }: ServerContactDeps,
  { clock, logger, random }: Pick<Runtime, "clock" | "logger" | "random">,
): Record<"consul" | "nomad", ServerPorts> {
  const test = async (server: ServerPort, signal: AbortSignal, source?: string) =>
    (await testTcpPort(server, { timeoutMs: TCP_TIMEOUT_MS, signal, source })).result;
  const members = (signal: AbortSignal) => consul.members({ signal, timeoutMs: MEMBERS_TIMEOUT_MS }).catch(() => []);
  const shared = { clock, logger, random, test };
  return {
    consul: new ServerPorts({
      ...shared,
      service: "Consul",
      test: (server, signal) => test(server, signal, consulHealth.bindAddress),
      lostSinceMs: () => consulHealth.serversLostSinceMs,
      servers: (signal) => members(signal).then(liveServersOf),
    }),
    nomad: new ServerPorts({
      ...shared,
      service: "Nomad",
      lostSinceMs: () => nomad.lostSinceMs,
      servers: async (signal) => withoutFailedHosts(nomad.servers, await members(signal)),
      advertiserOf: async (server, signal) => {
        const read = await consul.serviceInstances("nomad", { consistency: "stale", signal }).catch(() => undefined);
        const known = { members: await members(signal), registered: read?.value ?? [], isCutOff: true };
        return findNomadAdvertiser(server, known, { signal });
      },
    }),
  };
}

/** A server that gossip reports as failed is down or cut off altogether, which the diagnosis says already. */
function liveServersOf(members: readonly Member[]): ServerPort[] {
  return members.flatMap(({ name, address, rpcPort: port, status }) =>
    port !== undefined && status === "alive" ? { name, address, port } : [],
  );
}

/** Leaves out Nomad's servers on such nodes too, so that a partition does not end with a stale finding on Nomad. */
export function withoutFailedHosts(
  servers: readonly ServerPort[],
  members: readonly Pick<Member, "address" | "status">[],
): ServerPort[] {
  return servers.filter(({ address }) => {
    const statuses = members.filter((member) => member.address === address).map(({ status }) => status);
    return statuses.includes("alive") || !statuses.includes("failed");
  });
}
