/** Connects to the local Consul and Nomad agents, and sets up the tracking of Consul's health. */
import { type ConsulConnection, connectConsul } from "../../agents/consul/connect.js";
import { consulSettingsFrom } from "../../agents/consul/settings.js";
import { connectNomad, type NomadConnection } from "../../agents/nomad/connect.js";
import { nomadSettingsFrom } from "../../agents/nomad/settings.js";
import type { Runtime } from "../../runtime/runtime.js";
import type { CoreSettings } from "../../runtime/settings.js";
import { OwnProblems } from "./own-problems.js";
import { LeftOutItems } from "./left-out.js";
import { ConsulHealth } from "./consul-health.js";

export interface Agents {
  consul: ConsulConnection;
  nomad: NomadConnection;
  consulHealth: ConsulHealth;
  problems: OwnProblems;
  leftOut: LeftOutItems;
}

/** Creates the clients without opening a connection. Throws SettingsError. */
export function connectAgents(settings: CoreSettings, { clock, logger, metrics }: Runtime): Agents {
  const leftOut = new LeftOutItems(logger, clock, metrics.leftOut);
  // A sidecar always uses its agent's datacenter. CONSUL_DATACENTER is only for CLI commands that read another
  // datacenter.
  const consul = connectConsul(consulSettingsFrom({ ...settings.consulEnv, CONSUL_DATACENTER: undefined }), {
    onSkipped: (operation, { item, reason }) => leftOut.add("consul", `${operation}: ${item}`, reason),
  });
  const nomad = connectNomad(nomadSettingsFrom(settings.nomadEnv), {
    onSkipped: (operation, { item, reason }) => leftOut.add("nomad", `${operation}: ${item}`, reason),
  });
  const problems = new OwnProblems(logger, clock);
  const consulHealth = new ConsulHealth({
    problems,
    consul,
    clock,
    logger,
    measureIntervalMs: settings.measureIntervalMs,
    onPoll: (isUp, staleMs) => {
      metrics.consulUp.set(isUp);
      metrics.catalogStaleness.set(staleMs / 1_000);
    },
    onError: metrics.consulError,
  });
  return { consul, nomad, consulHealth, problems, leftOut };
}
