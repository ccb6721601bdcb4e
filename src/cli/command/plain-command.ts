/**
 * The base class of all commands except sidecar, beacon serve and dev. It maps errors to exit codes (failure.ts), makes
 * text safe for a terminal, and lets an argument be given as a flag too.
 */
import { writeFileSync } from "node:fs";
import { isDeepStrictEqual } from "node:util";
import type { Interfaces } from "@oclif/core";
import { messageWithSource, parsePathSetting, SettingsError } from "../../base/node/setting-text.js";
import { ApiError } from "../../api/messages/api-error.js";
import { type CommandNeeds, defaultSidecarRules } from "./default-sidecar.js";
import { safeJson } from "../terminal/printable.js";
import { BaseCommand, type FlagValues } from "./base-command.js";
import { describeFailure, taskAdviceFor, UsageError } from "./failure.js";
import { withProgramName } from "./program-name.js";
import { lineWithDevToken } from "./flags/dev-cluster.js";
import { withoutSecrets } from "./flags/secrets.js";
import type { SourceFlags } from "./flags/flags.js";

export abstract class PlainCommand extends BaseCommand {
  static override enableJsonFlag = true;

  /** Returns one example for the help from each of these argument lists. */
  static examplesWith(...given: readonly string[]): string[] {
    return given.map((args) => `<%= config.bin %> <%= command.id %> ${args}`.trimEnd());
  }

  /** Policies are kept in Consul KV, so their commands set this to read a local agent too if no sidecar runs. */
  protected readonly acceptsLocalAgent: boolean = false;

  /** A command sets this if it can change the cluster through a sidecar. */
  protected readonly changesCluster: boolean = false;

  /** Maps each flag whose value came from the environment to its variable, so that an error can name the variable. */
  readonly #variableByFlag = new Map<string, string>();

  override log(message = "", ...more: unknown[]): void {
    super.log(withProgramName(message, this.config), ...more);
  }

  override logToStderr(message = "", ...more: unknown[]): void {
    super.logToStderr(withProgramName(message, this.config), ...more);
  }

  override logJson(json: unknown): void {
    process.stdout.write(`${safeJson(json, 2)}\n`);
  }

  /** Prints the text, and returns the document for --json. */
  protected show<D>(document: D, text: (document: D) => string): D {
    this.log(text(document));
    return document;
  }

  /**
   * Writes the text to `path` and prints "Saved <what> to <path>". Without a path, it writes the text to standard
   * output.
   */
  protected writeToFileOrStdout(text: string, path: string | undefined, what: string): void {
    if (path === undefined) return void process.stdout.write(text);
    writeFileSync(path, text);
    this.log(`Saved ${what} to ${path}`);
  }

  override async catch(error: Error): Promise<void> {
    if (error instanceof SettingsError) error.message = messageWithSource(error, this.#variableByFlag);
    const failure = describeFailure(error, this.ctor);
    failure.message = withProgramName(withoutSecrets(failure.message, this.argv), this.config);
    process.exitCode = failure.exitCode;
    const retry = await this.#adviceForDevCluster(error);
    if (retry !== undefined) failure.message = retry;
    const isUnexpected = failure.code === "error" && !("oclif" in error) && error.name !== "WasmPolicyError";
    const hasLineToPaste = retry !== undefined || error.message.includes("\n  hypercore ");
    if (this.jsonEnabled()) this.logJson({ schemaVersion: 1, error: failure });
    else if (isUnexpected) throw error; // An unexpected error keeps its stack.
    else if (hasLineToPaste) this.logToStderr(`Error: ${failure.message}`); // oclif would wrap that line.
    else this.error(failure.message, { exit: failure.exitCode });
  }

  async #adviceForDevCluster(error: Error): Promise<string | undefined> {
    if (!(error instanceof ApiError) || error.code !== "denied") return undefined;
    const words = (this.id ?? "").replaceAll(":", this.config.topicSeparator);
    const line = await lineWithDevToken(error, words, this.argv);
    return line && `This command needs credentials. To use the API token of the local cluster, run:\n  ${line}`;
  }

  /**
   * The values of FILE and DIR flags are checked like all other paths. If the command has an argument and a flag of the
   * same name, they are one value, and users can write either.
   */
  protected override async parse<
    F extends FlagValues,
    B extends FlagValues,
    A extends Interfaces.OutputArgs<Interfaces.ArgInput>,
  >(
    options: Interfaces.Input<F, B, A> = this.ctor as unknown as Interfaces.Input<F, B, A>,
    argv?: string[],
  ): Promise<Interfaces.ParserOutput<F, B, A>> {
    const { args = {}, flags = {}, baseFlags, enableJsonFlag } = options as Interfaces.Input<FlagValues, FlagValues, A>;
    const given = Object.entries(args as Interfaces.ArgInput).filter(([name]) => name in flags);
    const optional = Object.fromEntries(given.map(([name, arg]) => [name, { ...arg, required: false }]));
    const input = { ...options, baseFlags, enableJsonFlag, args: { ...args, ...optional } };
    const parsed = await super.parse(given.length === 0 ? options : (input as Interfaces.Input<F, B, A>), argv);
    const [values, others = {}] = [parsed.args, parsed.flags] as Record<string, unknown>[];
    const typed = new Set(parsed.raw.map((token) => (token.type === "flag" ? token.flag : "")));
    for (const [name, flag] of Object.entries({ ...baseFlags, ...flags })) {
      if (flag.env !== undefined && process.env[flag.env] && !typed.has(name))
        this.#variableByFlag.set(`--${name}`, flag.env);
      if ("helpValue" in flag && /^(FILE|DIR)$/.test(String(flag.helpValue)) && typeof others[name] === "string")
        others[name] = parsePathSetting(`--${name}`, others[name]);
    }
    for (const [name, { required, description = "" }] of given) {
      const [value, other] = [values?.[name], others[name]];
      const shown = name.toUpperCase();
      if (value !== undefined && other !== undefined && !isDeepStrictEqual(value, other)) {
        throw new UsageError(
          `The argument ${shown} and --${name} mean the same, but have different values. Use only the argument.`,
        );
      }
      if ((value ?? other) === undefined && required === true)
        throw new UsageError(`Missing argument ${shown}: ${description}`);
      Object.assign(parsed.args, { [name]: value ?? other });
      Object.assign(parsed.flags, { [name]: value ?? other });
    }
    const isSidecarNamed = typed.has("grpc-addr") || this.#variableByFlag.has("--grpc-addr");
    if ("grpc-addr" in others && !isSidecarNamed)
      Object.assign(others, defaultSidecarRules(others as SourceFlags, this.#needs(others)));
    return parsed;
  }

  /** A check must fail if its sidecar is down, and only a sidecar can record a decision. */
  #needs({ strict, "fail-on": failOn, record }: Record<string, unknown>): CommandNeeds {
    const canUseConsul = "consul" in { ...this.ctor.baseFlags, ...this.ctor.flags } && !record;
    return {
      usesConsul: canUseConsul ? (strict || failOn ? "by-flag" : "automatic") : "never",
      acceptsLocalAgent: this.acceptsLocalAgent,
      changesCluster: this.changesCluster || Boolean(record),
      taskAdvice: taskAdviceFor(this.ctor),
    };
  }
}
