/** Makes the ACL policies and tokens of an install match its plan. It writes only what differs. */
import type { ConsulAclPolicy, ConsulAdmin } from "../../../agents/consul/admin.js";
import type { Connections } from "../connections.js";
import { aclName, TOKEN_ROLES } from "../names.js";
import type { Plan } from "../plan/plan.js";
import type { Tokens } from "../stored-secrets.js";

const DESCRIPTION = "Created by hypercore install, and deleted by hypercore uninstall";

/** Returns true if grantAccess() would give a policy other rules. Rejects with ConsulError or NomadError. */
export async function hasNewRules({ consulAdmin, nomad }: Connections, { rights }: Plan): Promise<boolean> {
  for (const { name, rules } of rights.consul) {
    const id = (await consulAdmin.policies()).find((policy) => policy.name === name)?.id;
    if (id === undefined || (await consulAdmin.policyRules(id)) !== rules) return true;
  }
  for (const { name, rules } of rights.nomad) if ((await nomad.policy(name))?.rules !== rules) return true;
  return false;
}

/** Returns the tokens that the tasks need. Rejects with ConsulError or NomadError. */
export async function grantAccess(connections: Connections, { rights, survey }: Plan): Promise<Tokens> {
  const { consulAdmin, nomad } = connections;
  const tokens = { sidecar: new Map<string, string>(), controller: new Map<string, string>() };
  for (const role of TOKEN_ROLES) {
    const [first, ...others] = rights.consul.filter((policy) => policy.role === role);
    if (first === undefined) continue;
    const id = await putConsulPolicy(consulAdmin, first);
    const token = survey.tokens[role].get("consul_token") ?? (await consulAdmin.createToken(first.name, id));
    tokens[role].set("consul_token", token);
    for (const other of others) {
      const otherId = await putConsulPolicy(consulAdmin, other);
      for (const { accessor, description, policies } of await consulAdmin.tokensWithPolicy(id))
        if (description === first.name && !policies.includes(other.name))
          await consulAdmin.linkPolicy(accessor, otherId, true);
    }
  }
  for (const policy of rights.nomad) {
    const { role, name, rules, workload } = policy;
    const stored = await nomad.policy(name);
    if (stored?.rules !== rules || stored.isAttached !== (workload !== undefined))
      await nomad.putPolicy(policy, DESCRIPTION);
    if (role === undefined) continue;
    const token = survey.tokens[role].get("nomad_token") ?? (await nomad.createToken(name, name));
    tokens[role].set("nomad_token", token);
  }
  return tokens;
}

/** Returns the policy's ID. */
async function putConsulPolicy(consulAdmin: ConsulAdmin, policy: ConsulAclPolicy): Promise<string> {
  const id = (await consulAdmin.policies()).find(({ name }) => name === policy.name)?.id;
  if (id !== undefined && (await consulAdmin.policyRules(id)) === policy.rules) return id;
  return consulAdmin.putPolicy({ ...policy, id, description: DESCRIPTION });
}

/**
 * Consul 1.16 merges a token's policies into its cached copy of one of them, which then keeps a right that the token has
 * lost. The cache goes by a policy's content, so a new description replaces that copy.
 */
async function renewConsulPolicies(consulAdmin: ConsulAdmin, policies: readonly ConsulAclPolicy[]): Promise<void> {
  const stored = await consulAdmin.policies();
  const description = `${DESCRIPTION}. Renewed at ${new Date().toISOString()}`;
  for (const policy of policies)
    await consulAdmin.putPolicy({ ...policy, id: stored.find(({ name }) => name === policy.name)?.id, description });
}

/** Deletes the install's tokens and policies, except those that the plan needs. No task may still use them. */
export async function revokeAccess(connections: Connections, installId: string, kept?: Plan): Promise<void> {
  const { consulAdmin, nomad, consulHasAcls, nomadHasAcls } = connections;
  const isSurplus = (name: string, needed: readonly { name: string }[] = []) =>
    name.startsWith(aclName(installId, "")) && !needed.some((policy) => policy.name === name);
  for (const { id, name } of consulHasAcls ? await consulAdmin.policies() : []) {
    if (!isSurplus(name, kept?.rights.consul)) continue;
    for (const { accessor, description } of await consulAdmin.tokensWithPolicy(id)) {
      if (description === name) await consulAdmin.deleteToken(accessor);
      // Consul's servers log a warning for each call of a token whose policy was deleted.
      else if (description.startsWith(aclName(installId, ""))) await consulAdmin.linkPolicy(accessor, id, false);
    }
    await renewConsulPolicies(consulAdmin, kept?.rights.consul ?? []);
    await consulAdmin.deletePolicy(id);
  }
  if (nomadHasAcls) {
    const withToken = kept?.rights.nomad.filter(({ role }) => role !== undefined);
    for (const { accessor, name } of await nomad.tokens())
      if (isSurplus(name, withToken)) await nomad.deleteToken(accessor);
    for (const name of await nomad.policyNames())
      if (isSurplus(name, kept?.rights.nomad)) await nomad.deletePolicy(name);
  }
}
