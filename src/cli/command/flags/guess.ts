/** Suggests what a mistyped command or flag means. No message repeats a flag's value, because it could be a secret. */
import { nearestName } from "../../../base/text/nearest-name.js";

type KnownFlags = ReadonlyMap<string, { hidden?: boolean | undefined }>;

/** Returns the known name that `word` is a typo of, or else all known names that begin with `word`. */
export function similarNames(word: string, known: readonly string[]): string[] {
  const letters = (text: string): string => text.split("").sort().join("");
  const near = known.find((name) => letters(name) === letters(word)) ?? nearestName(word, known);
  if (near !== undefined) return [near];
  return word.length < 3 ? [] : known.filter((name) => name.startsWith(word));
}

export function didYouMean(names: readonly string[]): string {
  return `Did you mean ${new Intl.ListFormat("en", { type: "disjunction" }).format(names)}?`;
}

interface FlagEquivalents {
  /** Lists the closest flags of this CLI. A command suggests those that it has. */
  flags?: readonly string[];
  /** Names the environment variable that replaces the flag in commands that read from Consul. */
  consulVariable?: string;
}

/** Maps the flags of `consul` and `nomad` that this CLI lacks to what a user should write instead. */
const FOREIGN_FLAGS = new Map<string, FlagEquivalents>([
  ["address", { flags: ["grpc-addr", "nomad-addr"] }],
  ["bind", { flags: ["probe-bind-addr", "http-bind-addr", "grpc-bind-addr"] }],
  ["ca-file", { flags: ["tls-ca", "consul-ca-file", "nomad-ca-file"], consulVariable: "CONSUL_CACERT" }],
  ["ca-path", { consulVariable: "CONSUL_CAPATH" }],
  [
    "client-cert",
    { flags: ["tls-cert", "consul-client-cert", "nomad-client-cert"], consulVariable: "CONSUL_CLIENT_CERT" },
  ],
  ["client-key", { flags: ["tls-key", "consul-client-key", "nomad-client-key"], consulVariable: "CONSUL_CLIENT_KEY" }],
  ["config-dir", { flags: ["config"] }],
  ["dc", { flags: ["datacenter", "consul-datacenter"] }],
  ["format", { flags: ["json"] }],
  ["http-addr", { flags: ["grpc-addr", "consul-http-addr", "http-bind-addr"], consulVariable: "CONSUL_HTTP_ADDR" }],
  ["log-json", { flags: ["log-format"] }],
  ["stderr", { flags: ["stream"] }],
  ["stdout", { flags: ["stream"] }],
  ["token-file", { consulVariable: "CONSUL_HTTP_TOKEN_FILE" }],
]);

const MAX_SUGGESTED_FLAGS = 3;

/** Returns the error message for an unknown flag. `word` is the flag as typed, possibly with `=value`. */
export function unknownFlagText(word: string, flags: KnownFlags): string {
  const [shown = "", name = ""] = /^-*([\w-]*)/.exec(word) ?? [];
  return `Nonexistent flag: ${shown}. ${secretFlagAdvice(name, flags) ?? flagAdvice(name, flags)}`;
}

function secretFlagAdvice(name: string, flags: KnownFlags): string | undefined {
  const why = "Secrets have no flag, because every user of the host can see a command line.";
  if (/(auth|password)$/i.test(name)) return `${why} Set CONSUL_HTTP_AUTH or NOMAD_HTTP_AUTH.`;
  if (!/(token|secret)$/i.test(name)) return undefined;
  const files = [...flags.keys()].filter((flag) => flag.endsWith("token-file")).map((flag) => `, or use --${flag}`);
  return `${why} Set CONSUL_HTTP_TOKEN or NOMAD_TOKEN${files.join("")}.`;
}

function flagAdvice(name: string, flags: KnownFlags): string {
  const known = [...flags].flatMap(([flag, { hidden }]) => (hidden === true ? [] : [flag]));
  const equivalents = FOREIGN_FLAGS.get(name);
  const meant = [
    (equivalents?.flags ?? []).filter((flag) => known.includes(flag)),
    known.filter((flag) => `-${flag}-`.includes(`-${name}-`)),
    similarNames(name, known),
  ].find(({ length }) => length > 0 && length <= MAX_SUGGESTED_FLAGS);
  // Only a command that has --datacenter connects to Consul itself, so only it can use a CONSUL_* variable.
  const variable = flags.has("datacenter") ? equivalents?.consulVariable : undefined;
  const advice = [meant && didYouMean(meant.map((flag) => `--${flag}`)), variable && `For Consul, set ${variable}.`];
  return advice.filter(Boolean).join(" ") || "To list the flags, add --help.";
}
