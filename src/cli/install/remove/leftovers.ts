/** Finds the tokens and ACL policies that an operator has made for IBRL. The uninstall only prints how to delete them. */
import type { Connections } from "../connections.js";
import type { Survey } from "../survey.js";
import type { Leftover } from "../apply/end-placement.js";
import { quoteForShell } from "../../../base/text/shell-word.js";

/** The manual has operators give their ACL policies such names. */
const isManualPolicy = (name: string) => /^ibrl-[\w-]+$/.test(name);

export async function manualLeftovers(connections: Connections, { otherSidecars }: Survey): Promise<Leftover[]> {
  // Sidecars outside the job probably use the policies.
  if (otherSidecars.length > 0) return [];
  const commands = [...(await consulCommands(connections)), ...(await nomadCommands(connections))];
  const what = "Manually created tokens and ACL policies were not deleted. If nothing else uses them";
  return commands.length === 0 ? [] : [{ what, commands }];
}

async function consulCommands({ consulAdmin, consulHasAcls }: Connections): Promise<string[]> {
  const policies = consulHasAcls ? (await consulAdmin.policies()).filter(({ name }) => isManualPolicy(name)) : [];
  const tokens = (await Promise.all(policies.map(({ id }) => consulAdmin.tokensWithPolicy(id)))).flat();
  // A token that has other rights too can be an agent's or a person's.
  const unused = tokens.filter((token) => !token.hasIdentity && token.policies.every(isManualPolicy));
  return [
    ...new Set(unused.map(({ accessor }) => `consul acl token delete -id ${accessor}`)),
    ...policies.map(({ name }) => `consul acl policy delete -name ${quoteForShell(name)}`),
  ];
}

async function nomadCommands({ nomad, nomadHasAcls }: Connections): Promise<string[]> {
  if (!nomadHasAcls) return [];
  const tokens = (await nomad.tokens()).filter(({ policies }) => policies.length > 0 && policies.every(isManualPolicy));
  return [
    ...tokens.map(({ accessor }) => `nomad acl token delete ${accessor}`),
    ...(await nomad.policyNames())
      .filter(isManualPolicy)
      .map((name) => `nomad acl policy delete ${quoteForShell(name)}`),
  ];
}
