/** Writes the tasks' files and tokens into their Nomad variables. An item that a task uses never changes. */
import { isDeepStrictEqual } from "node:util";
import type { NomadAdmin } from "../../../agents/nomad/admin/connect.js";
import { SECRETS_VARIABLES, TOKEN_ROLES, UPLOAD_VARIABLE, VARIABLES_OF_0_8 } from "../names.js";
import type { Plan } from "../plan/plan.js";
import { readItemsInUse, type Tokens } from "../stored-secrets.js";

type Items = ReadonlyMap<string, string>;

/** Adds the plan's items, and deletes the other items unless they are in use. Rejects with NomadError. */
export async function storeSecrets(nomad: NomadAdmin, { tasks }: Plan, tokens: Tokens): Promise<void> {
  const inUse = await readItemsInUse(nomad);
  for (const role of TOKEN_ROLES) {
    const path = SECRETS_VARIABLES[role];
    const contents = new Map([...tasks[role].files, ...tokens[role]]);
    await updateVariable(nomad, path, (stored) => {
      const items = new Map([...stored].filter(([item]) => inUse.get(path)?.has(item)));
      for (const [name, item] of Object.entries(tasks[role].items)) {
        const content = contents.get(name);
        if (content === undefined)
          throw new Error(`The install plan is missing the content of ${name} for the ${role} job.`);
        items.set(item, content);
      }
      return items;
    });
    if (!inUse.has(VARIABLES_OF_0_8[role])) await updateVariable(nomad, VARIABLES_OF_0_8[role], () => new Map());
  }
}

/** Call this function only after both jobs have stopped. */
export async function deleteTaskVariables(nomad: NomadAdmin): Promise<void> {
  for (const path of [...Object.values(SECRETS_VARIABLES), ...Object.values(VARIABLES_OF_0_8), UPLOAD_VARIABLE])
    await updateVariable(nomad, path, () => new Map());
}

/** Writes only if the items differ. A variable without items is deleted. */
export async function updateVariable(nomad: NomadAdmin, path: string, change: (stored: Items) => Items): Promise<void> {
  const { items: stored = new Map<string, string>(), index = 0 } = (await nomad.variable(path)) ?? {};
  const items = change(stored);
  if (isDeepStrictEqual(items, stored)) return;
  if (items.size === 0) await nomad.deleteVariable(path);
  else await nomad.putVariable(path, items, index);
}
