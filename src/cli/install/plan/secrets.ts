/**
 * Gives each file and token a numbered item in a Nomad variable, such as `consul_ca_3`. Nomad passes a changed item to
 * all running tasks at once. New content therefore gets a new item, which only the next job version names. A hash in
 * place of the number would let every reader of the job test guesses of a secret.
 */
import { SECRETS_VARIABLES, type TokenRole } from "../names.js";
import type { Survey } from "../survey.js";

export interface SecretsPlan {
  /** The item of each file and token. */
  items: Readonly<Record<string, string>>;
  /** The variable's size during the rollout, with both the old and the new items. */
  sizeBytes: number;
}

export const MAX_VARIABLE_BYTES = 65_536;
const TOKEN_BYTES = 36;

/** The content of a token is undefined if the token does not exist yet. */
export function planSecrets(
  { variables, itemsInUse }: Survey,
  role: TokenRole,
  contents: ReadonlyMap<string, string | undefined>,
): SecretsPlan {
  const stored = [...(variables.get(SECRETS_VARIABLES[role]) ?? [])];
  const inUse = itemsInUse.get(SECRETS_VARIABLES[role]) ?? new Set<string>();
  const taken = [...stored.map(([item]) => item), ...inUse];
  const duringRollout = new Map<string, string | undefined>(stored.filter(([item]) => inUse.has(item)));
  const items: Record<string, string> = {};
  for (const [name, content] of contents) {
    const [same] = stored.find(([item, text]) => text === content && numberOf(item, name) !== undefined) ?? [];
    const item = same ?? `${name}_${Math.max(0, ...taken.flatMap((one) => numberOf(one, name) ?? [])) + 1}`;
    items[name] = item;
    duringRollout.set(item, content);
  }
  let sizeBytes = 0;
  for (const [item, content] of duringRollout)
    sizeBytes += item.length + (content === undefined ? TOKEN_BYTES : Buffer.byteLength(content));
  return { items, sizeBytes };
}

function numberOf(item: string, name: string): number | undefined {
  const [, prefix, digits] = /^(.+)_(\d+)$/.exec(item) ?? [];
  return prefix === name ? Number(digits) : undefined;
}
