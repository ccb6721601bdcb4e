/** Finds what an operator has made for an install by hand. These commands never delete it, and print how to. */
import type { Connections } from "../connections.js";
import { MANUAL_VARIABLES } from "../names.js";
import type { Survey } from "../survey.js";
import type { Leftover } from "../apply/end-placement.js";

/** The manual has operators give their ACL policies such names. */
const isManualPolicy = (name: string) => /^ibrl-[\w-]+$/.test(name);

export async function manualLeftovers(
  connections: Connections,
  { variables, otherSidecars }: Survey,
): Promise<Leftover[]> {
  const commands = MANUAL_VARIABLES.filter((path) => variables.has(path)).map((path) => `nomad var purge ${path}`);
  // Sidecars outside the job probably use the policies.
  if (otherSidecars.length === 0)
    commands.push(...(await consulCommands(connections)), ...(await nomadCommands(connections)));
  return commands.length === 0
    ? []
    : [
        {
          what: "Manually created variables, tokens and ACL policies were not deleted. If nothing else uses them",
          commands,
        },
      ];
}

async function consulCommands({ consulAdmin, consulHasAcls }: Connections): Promise<string[]> {
  const policies = consulHasAcls ? (await consulAdmin.policies()).filter(({ name }) => isManualPolicy(name)) : [];
  const tokens = (await Promise.all(policies.map(({ id }) => consulAdmin.tokensWithPolicy(id)))).flat();
  // A token that has other rights too can be an agent's or a person's.
  const unused = tokens.filter((token) => !token.hasIdentity && token.policies.every(isManualPolicy));
  return [
    ...new Set(unused.map(({ accessor }) => `consul acl token delete -id ${accessor}`)),
    ...policies.map(({ name }) => `consul acl policy delete -name ${name}`),
  ];
}

async function nomadCommands({ nomad, nomadHasAcls }: Connections): Promise<string[]> {
  if (!nomadHasAcls) return [];
  const tokens = (await nomad.tokens()).filter(({ policies }) => policies.length > 0 && policies.every(isManualPolicy));
  return [
    ...tokens.map(({ accessor }) => `nomad acl token delete ${accessor}`),
    ...(await nomad.policyNames()).filter(isManualPolicy).map((name) => `nomad acl policy delete ${name}`),
  ];
}
