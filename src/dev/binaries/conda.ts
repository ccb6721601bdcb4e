/**
 * Fetches Consul or Nomad from conda-forge with whichever conda tool is installed. Only the program and the tool's own
 * cache remain on disk.
 */
import type { ExecFileException } from "node:child_process";
import { join } from "node:path";
import { addToCache } from "./cache.js";
import { execute, findOnPath, type Program, DISPLAY_NAMES, type BinaryRequest } from "./program.js";

const CONDA_TOOLS = ["micromamba", "mamba", "conda", "pixi"];
/** The only platform for which conda-forge has the open-source versions of both programs. */
const CONDA_PLATFORM = "linux-x64";

export async function fromConda(wanted: BinaryRequest): Promise<Program | null> {
  const { name, pinned, exactly, env, signal } = wanted;
  const tool = CONDA_TOOLS.find((program) => findOnPath(program, env) !== null);
  if (tool === undefined || !isCondaPlatform()) return null;
  const version = `${name}${exactly ? "=" : "<="}${pinned}`;
  return addToCache(
    wanted,
    `Fetching ${DISPLAY_NAMES[name]} from conda-forge with ${tool}`,
    "about half a minute",
    async (folder) => {
      const prefix = tool === "pixi" ? join(folder, "envs", name) : folder;
      const args =
        tool === "pixi"
          ? ["global", "install", "--channel", "conda-forge", version]
          : ["create", "--yes", "--prefix", prefix, "--override-channels", "--channel", "conda-forge", version];
      await execute(tool, args, { env: { ...env, PIXI_HOME: folder }, maxBuffer: 1 << 26, signal }).catch(
        throwFailureReason,
      );
      return join(prefix, "bin", name);
    },
  );
}

/** Returns whether conda-forge has the programs for this machine's platform. */
export function isCondaPlatform(): boolean {
  return `${process.platform}-${process.arch}` === CONDA_PLATFORM;
}

/** Throws the line of the tool's output that says why it failed. */
function throwFailureReason({ stdout = "", stderr = "", message }: ExecFileException): never {
  const lines = `${stderr}\n${stdout}`.split("\n").map((line) => line.replace(/^[\s\u00d7\u2500-\u257f]+/u, "").trim());
  const reason = lines.find((line) => /download error|does not exist|not available|^failed to|error: ./i.test(line));
  throw new Error(reason ?? lines.find((line) => line !== "") ?? message);
}
