/** Makes the ACL policies, tokens and Nomad variables of an install match its plan. It writes only what differs. */
import { isDeepStrictEqual } from "node:util";
import type { Connections } from "../connections.js";
import { aclName, SECRETS_VARIABLES, TOKEN_ROLES, type TokenRole } from "../names.js";
import type { SecretsVersions } from "../plan/job-files.js";
import type { Plan } from "../plan/plan.js";
import type { Rights } from "../plan/rights.js";

const DESCRIPTION = "Created by hypercore install, and deleted by hypercore uninstall";

/** Rejects with ConsulError or NomadError. */
export async function grantAccess(connections: Connections, { rights, tasks, controllers }: Plan) {
  const items = { sidecar: new Map(tasks.sidecar.files), controller: new Map(tasks.controller.files) };
  for (const policy of rights.consul) items[policy.role].set("consul_token", await consulToken(connections, policy));
  for (const policy of rights.nomad) {
    const token = await nomadToken(connections, policy);
    if (policy.role !== undefined && token !== undefined) items[policy.role].set("nomad_token", token);
  }
  const store = (role: TokenRole) => storeSecrets(connections, SECRETS_VARIABLES[role], items[role]);
  return { sidecar: await store("sidecar"), controller: controllers === 0 ? 0 : await store("controller") };
}

/** Returns the versions that grantAccess() would return, as far as they are known before it has run. */
export async function expectedVersions({ nomad }: Connections, { tasks, controllers }: Plan): Promise<SecretsVersions> {
  const versionOf = async (role: TokenRole) => {
    const { files, tokenItems } = tasks[role];
    if (files.size + tokenItems.length === 0) return 0;
    const stored = await nomad.variable(SECRETS_VARIABLES[role]);
    const storedFiles = new Map([...(stored?.items ?? [])].filter(([item]) => !tokenItems.includes(item)));
    return stored !== undefined && isDeepStrictEqual(storedFiles, files) ? stored.index : undefined;
  };
  return { sidecar: await versionOf("sidecar"), controller: controllers === 0 ? 0 : await versionOf("controller") };
}

async function consulToken({ consulAdmin }: Connections, { name, rules }: Rights["consul"][number]): Promise<string> {
  let id = (await consulAdmin.policies()).find((policy) => policy.name === name)?.id;
  if (id === undefined || (await consulAdmin.policyRules(id)) !== rules)
    id = await consulAdmin.putPolicy({ id, name, rules, description: DESCRIPTION });
  const token = (await consulAdmin.tokensWithPolicy(id)).find(({ description }) => description === name);
  return token === undefined ? consulAdmin.createToken(name, id) : consulAdmin.tokenSecret(token.accessor);
}

/** Returns undefined for a policy that is attached to a workload identity. */
async function nomadToken({ nomad }: Connections, policy: Rights["nomad"][number]): Promise<string | undefined> {
  const stored = await nomad.policy(policy.name);
  if (stored?.rules !== policy.rules || stored.isAttached !== (policy.workload !== undefined))
    await nomad.putPolicy(policy, DESCRIPTION);
  if (policy.role === undefined) return undefined;
  const token = (await nomad.tokens()).find(({ name }) => name === policy.name);
  return token === undefined ? nomad.createToken(policy.name, policy.name) : nomad.tokenSecret(token.accessor);
}

/** Returns the variable's modify index, or 0 if there is nothing to store. */
async function storeSecrets({ nomad }: Connections, path: string, items: ReadonlyMap<string, string>): Promise<number> {
  if (items.size === 0) return 0;
  const stored = await nomad.variable(path);
  if (stored !== undefined && isDeepStrictEqual(stored.items, items)) return stored.index;
  return (await nomad.putVariable(path, items, stored?.index ?? 0)).index;
}

/** Deletes the install's tokens, policies and variables, except those that the plan needs. No task may still use them. */
export async function revokeAccess(connections: Connections, installId: string, kept?: Plan): Promise<void> {
  const { consulAdmin, nomad, consulHasAcls, nomadHasAcls } = connections;
  const isSurplus = (name: string, needed: readonly { name: string }[] = []) =>
    name.startsWith(aclName(installId, "")) && !needed.some((policy) => policy.name === name);
  for (const { id, name } of consulHasAcls ? await consulAdmin.policies() : []) {
    if (!isSurplus(name, kept?.rights.consul)) continue;
    for (const { accessor, description } of await consulAdmin.tokensWithPolicy(id))
      if (description === name) await consulAdmin.deleteToken(accessor);
    await consulAdmin.deletePolicy(id);
  }
  if (nomadHasAcls) {
    const withToken = kept?.rights.nomad.filter(({ role }) => role !== undefined);
    for (const { accessor, name } of await nomad.tokens())
      if (isSurplus(name, withToken)) await nomad.deleteToken(accessor);
    for (const name of await nomad.policyNames())
      if (isSurplus(name, kept?.rights.nomad)) await nomad.deletePolicy(name);
  }
  for (const role of TOKEN_ROLES) {
    const path = SECRETS_VARIABLES[role];
    const task = role === "controller" && kept?.controllers === 0 ? undefined : kept?.tasks[role];
    const isNeeded = task !== undefined && task.files.size + task.tokenItems.length > 0;
    if (!isNeeded && (await nomad.variable(path)) !== undefined) await nomad.deleteVariable(path);
  }
}
