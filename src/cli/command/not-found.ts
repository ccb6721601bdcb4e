/**
 * oclif's `command_not_found` hook (package.json), which also runs in another oclif CLI. It suggests the command that
 * was probably meant, with the separator that the user typed.
 */
import type { Hook } from "@oclif/core";
import { didYouMean, similarNames } from "./flags/guess.js";
import { printable } from "../terminal/printable.js";
import { withoutSecrets } from "./flags/secrets.js";

/** Maps the command names of Consul, Nomad and other tools to our equivalents. */
const SYNONYMS: readonly [RegExp, ...string[]][] = [
  [/^(status|members|nodes?|hosts|info|health)$/, "cluster:metrics"],
  [/^history$/, "cluster:faults"],
  [/^monitor$/, "cluster:top"],
  [/^(ps|jobs?|allocs?|workloads)$/, "cluster:list"],
  [/^(rtt|ping)$/, "probe", "cluster:links"],
  [/^rm$/, "cluster:stop", "silence:remove"],
  [/^ls$/, "cluster:list", "silence:list", "trust:list"],
  [/^agent$/, "sidecar"],
  [/^validate$/, "policy:check"],
];

const notFound: Hook<"command_not_found"> = async function ({ id, config }) {
  // If this package is a plug-in, the other CLI might have its own `command_not_found` hook, and the user would get two
  // messages.
  if (config.getPluginsList().flatMap(({ hooks }) => hooks["command_not_found"] ?? []).length > 1) return;
  const separator = id.includes(":") && process.argv.includes(id) ? ":" : config.topicSeparator;
  const asTyped = (name: string, more = ""): string => `\`${config.bin} ${name.replaceAll(":", separator)}${more}\``;
  const fail = (message: string): void => this.error(printable(message), { exit: 2 });
  if (id.startsWith("-")) return fail(earlyFlagText(id));
  // The value of a variable is left out: it could be a secret.
  const shown = withoutSecrets(id, id.split(":")).replace(/=.*/s, "=");

  const topics = config.topics.map(({ name }) => name).filter((name) => !config.commandIDs.includes(name));
  const meant = suggestCommands(shown, config.commandIDs, topics);
  const [first = ""] = meant;
  if (config.commandIDs.includes(first) && id.startsWith(`${first}:`))
    return fail(`${asTyped(first)} takes no such argument. To list its flags, run ${asTyped(first, " --help")}.`);
  const topic = topics.find((name) => id.startsWith(`${name}:`));
  const help = topic === undefined ? asTyped("--help") : asTyped(topic, " --help");
  const advice = meant.length > 0 ? didYouMean(meant.map((one) => asTyped(one))) : `To list the commands, run ${help}.`;
  fail(`${asTyped(shown)} is not a command. ${advice}`);
};
export default notFound;

/** Returns the error for a flag that stands before its command. The value is left out: it could be a secret. */
export function earlyFlagText(flag: string): string {
  return `Write the command first, then flags such as ${/^[\w-]+/.exec(flag)?.[0] ?? ""}.`;
}

/**
 * Returns the commands or topics that the user probably meant. `id` is all words before the first flag, joined by
 * colons, so it can include arguments. Each word is compared separately, because a long topic name would otherwise make
 * all of its commands look alike.
 */
export function suggestCommands(id: string, commands: readonly string[], topics: readonly string[]): string[] {
  const words = id.split(":");
  let prefix = "";
  for (const [at, word] of words.entries()) {
    const names = [...commands, ...topics].flatMap((name) =>
      name.startsWith(prefix) && !name.includes(":", prefix.length) ? [name.slice(prefix.length)] : [],
    );
    // In `job stop` and `alloc logs`, the second word is the one that identifies our command.
    const others = (at === 0 ? [words[1] ?? "", word] : [word]).map((one) => commandsNamed(one, commands));
    const inTopic = at === 0 ? [] : commandsNamed(word, commands).filter((name) => name.startsWith(prefix));
    if (inTopic.length > 0 && !names.includes(word)) return inTopic;
    const near = names.includes(word) ? [word] : similarNames(word, names);
    const [only = ""] = near;
    const exact = others.at(-1) ?? [];
    const isExactFirst = !names.includes(word) && exact.length > 0 && (at === 0 || near.length === 0);
    if (near.length === 0 || isExactFirst) return others.find(({ length }) => length > 0) ?? [];
    if (near.length > 1 || commands.includes(prefix + only) || at === words.length - 1)
      return near.map((name) => prefix + name);
    prefix += `${only}:`;
  }
  return [];
}

/** Returns the commands with this name in any topic, or else those for which the word is a synonym. */
function commandsNamed(word: string, commands: readonly string[]): string[] {
  const named = commands.filter((command) => `:${command}`.endsWith(`:${word}`));
  const [, ...synonyms] = SYNONYMS.find(([words]) => words.test(word)) ?? [];
  return named.length > 0 ? named : synonyms.filter((command) => commands.includes(command));
}
