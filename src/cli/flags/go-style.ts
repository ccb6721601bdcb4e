/**
 * Reads flags as `consul` and `nomad` do (Go's package flag): one dash or two, and a value for a boolean. The result is
 * the spelling that oclif parses. Unknown flags are refused here, because oclif would print their values.
 */
import { booleanSetting } from "../../runtime/setting-values.js";
import { UsageError } from "../command/failure.js";
import { unknownFlagText } from "./guess.js";

/** The part of oclif's definition that decides how a flag is spelled. */
export interface FlagShape {
  type: "boolean" | "option";
  char?: string | undefined;
  allowNo?: boolean | undefined;
  hidden?: boolean | undefined;
  options?: readonly string[] | undefined;
}

export interface Grammar {
  flags: ReadonlyMap<string, FlagShape>;
  /** If the command has arguments, `true` after a boolean flag is one of them. */
  hasArgs: boolean;
}

/** Consul's and Nomad's names for flags that mean the same here. */
const ALIASES = new Map([
  ["config-file", "config"],
  ["data-dir", "state-dir"],
  ["memory", "mem"],
]);

/** True for `-h`, `-help` and `--help` before `--`. */
export function hasHelpFlag(argv: readonly string[]): boolean {
  const end = argv.indexOf("--");
  return argv.slice(0, end < 0 ? argv.length : end).some(isHelpFlag);
}

export function isHelpFlag(word: string): boolean {
  return /^--?h(elp)?(=true)?$/.test(word);
}

/** `problem`: the first wrong flag. The words after it are still read, since `-json` decides how errors are printed. */
export function standardArgv(typed: readonly string[], grammar: Grammar): { argv: string[]; problem?: UsageError } {
  const rest = [...typed];
  let parts: Part[] = [];
  let problem: UsageError | undefined;
  while (rest.length > 0 && rest[0] !== "--") {
    try {
      const part = takePart(rest, grammar);
      // The last mention of a boolean flag counts.
      parts = [...parts.filter(({ boolean }) => boolean === undefined || boolean !== part.boolean), part];
    } catch (error) {
      if (!(error instanceof UsageError)) throw error;
      problem ??= error;
    }
  }
  return { argv: [...parts.flatMap(({ words }) => words), ...rest], ...(problem && { problem }) };
}

/** An argument, or a flag with its value. */
interface Part {
  words: string[];
  /** The flag's name, if it is a boolean. */
  boolean?: string;
}

/** Removes the next part from `rest`. Throws UsageError. */
function takePart(rest: string[], { flags, hasArgs }: Grammar): Part {
  const word = rest.shift() ?? "";
  if (!word.startsWith("-") || word === "-") return { words: [word] };
  const [, given = "", attached] = /^--?([^=]*)(?:=(.*))?$/s.exec(word) ?? [];
  const name = flags.has(given) ? given : (ALIASES.get(given) ?? given);

  if (name === "format" && flags.has("json") && (attached ?? rest[0])?.toLowerCase() === "json") {
    if (attached === undefined) rest.shift();
    return { words: ["--json"], boolean: "json" };
  }
  const flag = flags.get(name);
  if (flag?.type === "option") {
    const value = attached ?? rest.shift();
    if (value === undefined) return { words: [`--${name}`] };
    const chosen = flag.options?.find((option) => option === value.toLowerCase()) ?? value;
    return { words: attached === undefined ? [`--${name}`, chosen] : [`--${name}=${chosen}`] };
  }
  const boolean = flag === undefined ? name.replace(/^no-/, "") : name;
  const canNegate = flags.get(boolean)?.allowNo === true;
  if (flag !== undefined || canNegate) {
    const isNext = !hasArgs && booleanSetting(rest[0] ?? "") !== undefined;
    const value = booleanSetting(attached ?? (isNext ? rest.shift() : undefined) ?? "true");
    if (value === undefined) throw new UsageError(`--${name} takes no value other than true or false.`);
    const isOn = value === (boolean === name);
    return { words: isOn ? [`--${boolean}`] : canNegate ? [`--no-${boolean}`] : [], boolean };
  }
  const short = takeShortFlags(word, rest, flags);
  if (short !== undefined) return { words: short };
  if (/^-\d/.test(word)) return { words: [word] }; // a negative number
  throw new UsageError(unknownFlagText(word, flags));
}

/** `-f`, `-c 3`, `-c3` or `-4c3`. Undefined for any other word, also for a long flag such as `-ca-file=ca.pem`. */
function takeShortFlags(word: string, rest: string[], flags: Grammar["flags"]): string[] | undefined {
  if (/^-[a-z-]{3,}=/.test(word)) return undefined;
  for (let at = 1; at < word.length; at++) {
    const flag = [...flags.values()].find(({ char }) => char === word[at]);
    if (flag === undefined) return undefined;
    if (flag.type === "option") return at === word.length - 1 ? [word, ...rest.splice(0, 1)] : [word];
  }
  return [word];
}
