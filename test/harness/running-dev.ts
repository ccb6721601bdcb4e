/** Runs `hypercore dev`, and the commands that it suggests, as a user does in a second terminal. */
import { type ChildProcess, execFile } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { builtProject, plainEnvironment, startCli } from "./built-cli.js";
import { eventually } from "./cluster.js";
import { saveLogs } from "./kept-logs.js";

/** Consul and Nomad may have to be built first. */
const START_TIMEOUT_MS = 600_000;

export class RunningDev {
  /** What the command has printed to both streams so far. */
  output = "";
  readonly #child: ChildProcess;

  constructor(flags: readonly string[]) {
    this.#child = startCli(["dev", ...flags]);
    for (const stream of [this.#child.stdout, this.#child.stderr])
      stream?.on("data", (data: Buffer) => (this.output += data.toString()));
  }

  get directory(): string {
    return /Logs and state: +(.+)/.exec(this.output)?.[1] ?? "";
  }

  get consulUrl(): string {
    return /CONSUL_HTTP_ADDR=(\S+)/.exec(readFileSync(join(this.directory, "commands.txt"), "utf8"))?.[1] ?? "";
  }

  /** Rejects at once if the command exits. */
  async untilPrinted(text: string): Promise<void> {
    const hasExited = () => this.#child.exitCode !== null;
    await eventually(() => hasExited() || expect(this.output).toContain(text), { timeoutMs: START_TIMEOUT_MS });
    expect(this.output).toContain(text);
  }

  /** Returns the first suggested command that contains the text. */
  suggested(text: string): string {
    const line = this.output.split("\n").find((one) => one.startsWith("  ") && one.includes(text));
    if (line === undefined) throw new Error(`dev has suggested no command with "${text}":\n${this.output}`);
    return line.trim();
  }

  /** Runs the line after the printed `export` lines, and returns its standard output. Rejects if it fails. */
  async run(line: string): Promise<string> {
    const script = [...this.output.split("\n").filter((one) => one.startsWith("  export ")), line].join("\n");
    const options = { cwd: builtProject(), env: plainEnvironment() };
    return (await promisify(execFile)("sh", ["-ec", script], options)).stdout;
  }

  async stop(): Promise<void> {
    await saveLogs();
    if (this.#child.kill("SIGINT")) await once(this.#child, "close");
  }
}
