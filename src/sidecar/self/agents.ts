/** Connects to the local Consul and Nomad agents, and sets up the tracking of Consul's health. */
import { type ConsulConnection, connectConsul } from "../../agents/consul/connect.js";
import { consulSettingsFrom } from "../../agents/consul/settings.js";
import { connectNomad, type NomadConnection } from "../../agents/nomad/connect.js";
import { nomadSettingsFrom } from "../../agents/nomad/settings.js";
import type { Loops } from "../../runtime/loops.js";
import type { Runtime } from "../../runtime/runtime.js";
import type { CoreSettings } from "../../runtime/settings/settings.js";
import { OwnAllocations } from "./own-allocations.js";
import { OwnProblems } from "./own-problems.js";
import { LeftOutItems } from "./left-out.js";
import { ConsulHealth } from "./consul-health.js";
import { withControllerSessions } from "./controller-sessions.js";
import { createServerPorts, NomadContact } from "./server-contact.js";
import type { ServerPorts } from "./server-ports.js";
import { OwnAgent } from "./agent-faults/own-agent.js";
import { isGossipPortClosed } from "./agent-faults/addresses.js";
import { GossipPort } from "./agent-faults/gossip-port.js";
import { AgentWitness } from "./agent-faults/witness.js";
import { testTcpPort } from "./tcp-test.js";
import { WriteHealth } from "./write-health.js";

export interface Agents {
  consul: ConsulConnection;
  /** The client of Nomad. Its `allocations` is only for this node, because all callers share one watch. */
  nomad: NomadConnection;
  consulHealth: ConsulHealth;
  problems: OwnProblems;
  leftOut: LeftOutItems;
  serverPorts: Record<"consul" | "nomad", ServerPorts>;
  witness: AgentWitness;
  loops: Loops;
}

/** Creates the clients without opening a connection. Throws SettingsError. */
export function connectAgents(settings: CoreSettings, runtime: Runtime, connect = connectConsul): Agents {
  const { clock, logger, metrics } = runtime;
  const leftOut = new LeftOutItems(logger, clock, metrics.leftOut);
  // A sidecar always uses its agent's datacenter. CONSUL_DATACENTER is only for CLI commands that read another
  // datacenter.
  const connection = connect(consulSettingsFrom({ ...settings.consulEnv, CONSUL_DATACENTER: undefined }), {
    onSkipped: (operation, { item, reason }) => leftOut.add("consul", `${operation}: ${item}`, reason),
  });
  const writes = new WriteHealth(clock);
  const consul = writes.observing(connection);
  const nomad = connectNomad(nomadSettingsFrom(settings.nomadEnv), {
    onSkipped: (operation, { item, reason }) => leftOut.add("nomad", `${operation}: ${item}`, reason),
  });
  const problems = new OwnProblems(logger, clock);
  const consulHealth: ConsulHealth = new ConsulHealth({
    problems,
    writes,
    consul,
    clock,
    logger,
    measureIntervalMs: settings.measureIntervalMs,
    onPoll: (isUp, staleMs) => {
      metrics.consulUp.set(isUp);
      metrics.catalogStaleness.set(staleMs / 1_000);
    },
    onError: metrics.consulError,
    unreachedServer: () => serverPorts.consul.unreached,
    leaderAddress: (options) => consul.leaderAddress(options),
    failedJoin: () => witness.failedJoin,
    ownFault: () => witness.ownFault,
    // A workstation has no agent of its own to test.
    ...(!settings.isViewer && {
      ownAgent: new OwnAgent({ clock, test: async (endpoint) => (await testTcpPort(endpoint)).result }),
    }),
  });
  const agent = () => consulHealth.lastAgent;
  const gossipPort = new GossipPort({ consul, clock, agent, isClosed: isGossipPortClosed });
  const witness = new AgentWitness({
    consul,
    clock,
    agent,
    gossipPort,
    onFailedJoin: (join) => problems.set("node-id", join?.reason === "node-id" ? join.twin : undefined),
  });
  const allocations = new OwnAllocations({ nomad, clock });
  const contact = new NomadContact(clock);
  const serverPorts = createServerPorts({ consul, consulHealth, nomad: contact }, runtime);
  return {
    consul: settings.isController ? withControllerSessions(consul) : consul,
    nomad: {
      ...nomad,
      self: (options) => contact.observe(nomad.self(options)),
      allocations: (nodeId, options) => allocations.read(nodeId, options),
    },
    consulHealth,
    problems,
    leftOut,
    serverPorts,
    witness,
    loops: {
      "consul warnings": (until) => witness.run(until),
      "consul gossip port": gossipPort.run,
      "consul server ports": (until) => serverPorts.consul.run(until),
      "nomad server ports": (until) => serverPorts.nomad.run(until),
    },
  };
}
