/** Connects to Consul and Nomad with the variables of their own commands, and checks that the tokens suffice. */
import { type ConsulAdmin, connectConsulAdmin } from "../../agents/consul/admin.js";
import { ConsulError } from "../../agents/consul/api.js";
import type { ConsulConnection } from "../../agents/consul/connect.js";
import { consulSettingsFrom } from "../../agents/consul/settings.js";
import { connectNomadAdmin, type NomadAdmin } from "../../agents/nomad/admin/connect.js";
import { NomadError } from "../../agents/nomad/call.js";
import type { AgentTls } from "../../agents/settings.js";
import { CONTROLLER_NODE } from "../../beacon/records/consul-documents.js";
import { CommandError } from "../command/command-error.js";
import { UsageError } from "../command/failure.js";
import { nomadSettingsOfShell } from "./volumes/nomad-settings.js";
import { openConsul } from "../sources/source.js";

export interface Connections {
  consul: ConsulConnection;
  consulAdmin: ConsulAdmin;
  nomad: NomadAdmin;
  /** The jobs, variables and volumes are in this Nomad namespace. */
  namespace: string;
  datacenter: string;
  consulVersion: string;
  consulHasAcls: boolean;
  nomadHasAcls: boolean;
  /** The settings with which this workstation verifies Consul's certificate. */
  consulTls: AgentTls;
}

const tokenAdvice = (variable: string) =>
  `Set ${variable} to a management token, because this command manages ACL policies and tokens.`;

/** Rejects with CommandError if a token lacks a right, and with the errors of both clients. */
export async function withConnections<T>(use: (connections: Connections) => Promise<T>): Promise<T> {
  const nomadSettings = nomadSettingsOfShell();
  const namespace = nomadSettings.namespace ?? "default";
  if (namespace === "*") throw new UsageError("NOMAD_NAMESPACE cannot be *. Set it to the namespace for IBRL's jobs.");
  const nomad = connectNomadAdmin({ ...nomadSettings, namespace });
  const consulSettings = consulSettingsFrom(process.env);
  const consulAdmin = connectConsulAdmin(consulSettings);
  const { consul, datacenter: named } = await openConsul(undefined);
  try {
    const nomadHasAcls = await checkNomad(nomad);
    const { datacenter, version, hasAcls = false } = await consul.self().catch(rethrowWithTokenAdvice);
    if (named !== undefined && named !== datacenter)
      throw new UsageError(`CONSUL_HTTP_ADDR points to an agent in ${datacenter}. Set it to an agent in ${named}.`);
    if (hasAcls) await checkConsulToken(consul);
    const facts = { datacenter, consulVersion: version, consulHasAcls: hasAcls, consulTls: consulSettings.tls };
    return await use({ consul, consulAdmin, nomad, namespace, nomadHasAcls, ...facts });
  } finally {
    consul.close();
    consulAdmin.close();
  }
}

/** Returns whether Nomad has ACLs. */
async function checkNomad(nomad: NomadAdmin): Promise<boolean> {
  try {
    const { aclEnabled } = await nomad.self();
    if (!aclEnabled || (await nomad.isManagementToken())) return aclEnabled;
    throw new CommandError("permission", `The Nomad token is not a management token.\n${tokenAdvice("NOMAD_TOKEN")}`);
  } catch (error) {
    if (!(error instanceof NomadError)) throw error;
    const { proxyAdvice } = error.fields;
    const advice =
      error.code === "permission"
        ? tokenAdvice("NOMAD_TOKEN")
        : "Set the NOMAD_* variables so that `nomad node status` works.";
    throw new CommandError(error.code, [error.message, proxyAdvice ?? [], advice].flat().join("\n"));
  }
}

async function checkConsulToken(consul: ConsulConnection): Promise<void> {
  const denied = await consul.deniedWrites([
    { resource: "acl", name: "" },
    { resource: "key", name: "ibrl/" },
    { resource: "node", name: CONTROLLER_NODE },
  ]);
  if (denied.length === 0) return;
  const rights = denied.map(({ resource }) => `${resource}:write`).join(", ");
  throw new CommandError(
    "permission",
    `The Consul token is missing these permissions: ${rights}.\n${tokenAdvice("CONSUL_HTTP_TOKEN")}`,
  );
}

function rethrowWithTokenAdvice(error: unknown): never {
  const isDenied = error instanceof ConsulError && error.code === "permission";
  throw isDenied ? new CommandError(error.code, `${error.message}\n${tokenAdvice("CONSUL_HTTP_TOKEN")}`) : error;
}
