/**
 * Accepts flags in the style of `consul` and `nomad` (Go's flag package): one dash or two, and an optional value for a
 * boolean. It rewrites them to the spelling that oclif parses. Unknown flags are rejected here, because oclif would
 * print their values, which could be secrets.
 */
import { parseBoolean } from "../../../runtime/settings/setting-values.js";
import { UsageError } from "../failure.js";
import { unknownFlagText } from "./guess.js";

/** Lists the parts of an oclif flag definition that affect how the flag can be written. */
export interface FlagShape {
  type: "boolean" | "option";
  char?: string | undefined;
  allowNo?: boolean | undefined;
  hidden?: boolean | undefined;
  options?: readonly string[] | undefined;
}

export interface CommandSyntax {
  flags: ReadonlyMap<string, FlagShape>;
  /** If the command takes arguments, a `true` after a boolean flag is an argument, not the flag's value. */
  hasArgs: boolean;
}

/** Maps Consul's and Nomad's flag names to the flags that mean the same here. */
const ALIASES = new Map([
  ["config-file", "config"],
  ["data-dir", "state-dir"],
  ["memory", "mem"],
]);

/** Returns true if `-h`, `-help` or `--help` appears before any `--`. */
export function hasHelpFlag(argv: readonly string[]): boolean {
  const end = argv.indexOf("--");
  return argv.slice(0, end < 0 ? argv.length : end).some(isHelpFlag);
}

export function isHelpFlag(word: string): boolean {
  return /^--?h(elp)?(=true)?$/.test(word);
}

/**
 * Rewrites the arguments for oclif. `problem` reports the first invalid flag. Parsing continues after it, because a
 * later `-json` decides how the error is printed.
 */
export function normalizeArgv(
  typed: readonly string[],
  grammar: CommandSyntax,
): { argv: string[]; problem?: UsageError } {
  const rest = [...typed];
  let parts: ArgvItem[] = [];
  let problem: UsageError | undefined;
  while (rest.length > 0 && rest[0] !== "--") {
    try {
      const part = takeNextItem(rest, grammar);
      // If a boolean flag is repeated, the last occurrence wins.
      parts = [
        ...parts.filter(({ booleanName }) => booleanName === undefined || booleanName !== part.booleanName),
        part,
      ];
    } catch (error) {
      if (!(error instanceof UsageError)) throw error;
      problem ??= error;
    }
  }
  return { argv: [...parts.flatMap(({ words }) => words), ...rest], ...(problem && { problem }) };
}

/** Holds one positional argument, or one flag with its value. */
interface ArgvItem {
  words: string[];
  /** Holds the flag's name if it is a boolean flag. */
  booleanName?: string;
}

/** Removes the next argument or flag from `rest` and returns it. Throws UsageError for an invalid flag. */
function takeNextItem(rest: string[], { flags, hasArgs }: CommandSyntax): ArgvItem {
  const word = rest.shift() ?? "";
  if (!word.startsWith("-") || word === "-") return { words: [word] };
  const [, given = "", attached] = /^--?([^=]*)(?:=(.*))?$/s.exec(word) ?? [];
  const name = flags.has(given) ? given : (ALIASES.get(given) ?? given);

  if (name === "format" && flags.has("json") && (attached ?? rest[0])?.toLowerCase() === "json") {
    if (attached === undefined) rest.shift();
    return { words: ["--json"], booleanName: "json" };
  }
  const flag = flags.get(name);
  if (flag?.type === "option") return { words: takeOption(name, flag, attached, rest) };
  const booleanName = flag === undefined ? name.replace(/^no-/, "") : name;
  const canNegate = flags.get(booleanName)?.allowNo === true;
  if (flag !== undefined || canNegate) {
    const value = takeBoolean(name, attached, hasArgs ? [] : rest);
    const isOn = name === booleanName ? value : !value;
    if (isOn) return { words: [`--${booleanName}`], booleanName };
    return { words: canNegate ? [`--no-${booleanName}`] : [], booleanName };
  }
  const short = takeShortFlags(word, rest, flags);
  if (short !== undefined) return { words: short };
  if (/^-\d/.test(word)) return { words: [word] }; // A negative number is an argument.
  throw new UsageError(unknownFlagText(word, flags));
}

/** `attached` is the text after `=`. Without it, the value is the next word. A choice can be typed in any case. */
function takeOption(name: string, { options }: FlagShape, attached: string | undefined, rest: string[]): string[] {
  const value = attached ?? rest.shift();
  if (value === undefined) return [`--${name}`];
  const chosen = options?.find((option) => option === value.toLowerCase()) ?? value;
  return attached === undefined ? [`--${name}`, chosen] : [`--${name}=${chosen}`];
}

/** The value is `attached`, or else the next word if that is a boolean, or else true. Throws UsageError. */
function takeBoolean(name: string, attached: string | undefined, rest: string[]): boolean {
  const isNextBoolean = parseBoolean(rest[0] ?? "") !== undefined;
  const value = parseBoolean(attached ?? (isNextBoolean ? rest.shift() : undefined) ?? "true");
  if (value === undefined) throw new UsageError(`--${name} takes no value other than true or false.`);
  return value;
}

/**
 * Parses short flags such as `-f`, `-c 3`, `-c3` or `-4c3`. Returns undefined for other words, such as `-ca-file=x`.
 */
function takeShortFlags(word: string, rest: string[], flags: CommandSyntax["flags"]): string[] | undefined {
  if (/^-[a-z-]{3,}=/.test(word)) return undefined;
  for (let at = 1; at < word.length; at++) {
    const flag = [...flags.values()].find(({ char }) => char === word[at]);
    if (flag === undefined) return undefined;
    if (flag.type === "option") return at === word.length - 1 ? [word, ...rest.splice(0, 1)] : [word];
  }
  return [word];
}
