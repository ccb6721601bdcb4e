/** Finds the `consul` and `nomad` programs on this machine, or else fetches or builds them. */
import { resolve } from "node:path";
import { DevError } from "../dev-error.js";
import type { Progress } from "../progress.js";
import { projectRoot } from "../../runtime/project-root.js";
import { findInCache } from "./cache.js";
import { fromConda, isCondaPlatform } from "./conda.js";
import { fromGo } from "./go-build.js";
import { readGoPins } from "./go-pins.js";
import {
  type BinaryName,
  findOnPath,
  inspectProgram,
  type Program,
  DISPLAY_NAMES,
  usableProgram,
  type BinaryRequest,
} from "./program.js";
import { fromRelease, RELEASES, type Releases } from "./release.js";

/**
 * These sources are tried if CONSUL_BIN or NOMAD_BIN is not set, in this order unless IBRL_AGENTS gives another. Each
 * returns null if it cannot provide the program, and prints the reason if it failed.
 */
const SOURCES = {
  path: fromPath,
  cache: findInCache,
  conda: fromConda,
  release: fromRelease,
  go: fromGo,
} satisfies Record<string, (wanted: BinaryRequest, releases: Releases) => Promise<Program | null>>;

type SourceName = keyof typeof SOURCES;

export interface Binary extends Program {
  source: "environment" | SourceName;
}

export interface FindBinaryOptions {
  env: NodeJS.ProcessEnv;
  progress: Progress;
  /** The directory that contains testbed/. */
  root?: string;
  /** The release archives to download from. The default is HashiCorp's. */
  releases?: Releases;
  signal?: AbortSignal | undefined;
}

/** Rejects with `binary-unusable`, `binary-missing` or `bad-option`; each message says what to do. */
export async function findBinary(name: BinaryName, options: FindBinaryOptions): Promise<Binary> {
  const { env, progress, root = projectRoot(), releases = RELEASES, signal } = options;
  const variable = `${name.toUpperCase()}_BIN`;
  const own = env[variable];
  if (own) {
    const found = await inspectProgram(name, resolve(own));
    if (typeof found !== "string") return { ...found, source: "environment" };
    const message = `${variable} is ${resolve(own)}, which cannot be used: ${found}. Correct or unset it.`;
    throw new DevError("binary-unusable", message);
  }
  // The project's own tests set IBRL_AGENTS_PINNED=1, because they assert the behaviour of the pinned Consul and Nomad
  // versions.
  const exactly = env["IBRL_AGENTS_PINNED"] === "1";
  const wanted: BinaryRequest = { name, pinned: pinnedVersion(name, root), exactly, env, progress, root, signal };
  const sources = chosenSources(env);
  for (const source of sources) {
    const found = await SOURCES[source](wanted, releases);
    if (found !== null) return { ...found, source };
  }
  throw new DevError("binary-missing", missingProgramMessage(name, variable, sources));
}

/** Returns the program version that testbed/NAME/go.mod requires, without the leading `v`. */
export function pinnedVersion(name: BinaryName, root: string): string {
  const found = new RegExp(`^(?:require)?\\s*github\\.com/hashicorp/${name} v(\\S+)`, "m").exec(
    readGoPins(root, name, "mod"),
  );
  if (!found?.[1]) throw new Error(`testbed/${name}/go.mod requires no github.com/hashicorp/${name}`);
  return found[1];
}

function chosenSources(env: NodeJS.ProcessEnv): SourceName[] {
  const names = Object.keys(SOURCES) as SourceName[];
  const chosen = (env["IBRL_AGENTS"] || names.join(",")).split(",").map((name) => name.trim());
  const unknown = chosen.find((name) => !names.some((known) => known === name));
  if (unknown === undefined) return chosen as SourceName[];
  const message = `IBRL_AGENTS has ${JSON.stringify(unknown)}, which is not a source. Use some of these, in your order: ${names.join(",")}`;
  throw new DevError("bad-option", message);
}

async function fromPath(wanted: BinaryRequest): Promise<Program | null> {
  const path = findOnPath(wanted.name, wanted.env);
  return path === null ? null : usableProgram(wanted, path);
}

/** Returns the error message for a missing program. It lists the remedies that these sources allow, easiest first. */
function missingProgramMessage(name: BinaryName, variable: string, sources: readonly SourceName[]): string {
  const title = DISPLAY_NAMES[name];
  const remedies = [
    ...(name === "nomad" ? ["add --no-nomad to `hypercore dev`: everything but workloads works without Nomad"] : []),
    `install ${title} (https://developer.hashicorp.com/${name}/install), or set ${variable} to its path`,
    ...(sources.includes("release") ? ["if you are behind a proxy, set HTTPS_PROXY to http://HOST:PORT"] : []),
    ...(isCondaPlatform() && sources.includes("conda")
      ? [`install micromamba (https://mamba.readthedocs.io). It then gets ${title} within a minute`]
      : []),
    ...(sources.includes("go")
      ? [`install Go (https://go.dev/dl/). Then ${title} is built once, which takes about 5 minutes`]
      : []),
  ];
  const first = `Cannot find or get ${title} (tried ${sources.join(", ")}). Do one of these, then try again:`;
  return [first, ...remedies.map((cure, index) => `  ${index + 1}. ${cure}`)].join("\n");
}
