/**
 * Every command extends this class, which accepts flags in the style of `consul` and `nomad`. It is a class and not an
 * oclif hook, so that it also works in another oclif CLI without affecting that program's own commands.
 */
import { stripVTControlCharacters } from "node:util";
import { Command, type Interfaces, loadHelpClass } from "@oclif/core";
import type { UsageError } from "./failure.js";
import { type FlagShape, hasHelpFlag, normalizeArgv } from "./flags/go-style.js";
import { withoutSecrets } from "./flags/secrets.js";
import { withLocaleSafeOutput } from "../terminal/ascii.js";
import { printableLines } from "../terminal/printable.js";
import { wrapFor } from "../terminal/wrap.js";

export type FlagValues = Interfaces.OutputFlags<Interfaces.FlagInput>;

export abstract class BaseCommand extends Command {
  #usageError: UsageError | undefined;

  override log(message = "", ...more: unknown[]): void {
    super.log(wrapFor(process.stdout, message), ...more);
  }

  override logToStderr(message = "", ...more: unknown[]): void {
    super.logToStderr(wrapFor(process.stderr, message), ...more);
  }

  /** Prints text that a line break would spoil, such as HCL. */
  protected logUnwrapped(text: string): void {
    super.log(text);
  }

  protected override async _run<T>(): Promise<T> {
    if (hasHelpFlag(this.argv)) return (await this.#showHelp()) as T;
    const { baseFlags, flags, args, strict, enableJsonFlag } = this.ctor;
    const all = { ...(enableJsonFlag && { json: { type: "boolean" } }), ...baseFlags, ...flags };
    const { argv, problem } = normalizeArgv(this.argv, {
      flags: new Map(Object.entries(all as Record<string, FlagShape>)),
      hasArgs: !strict || Object.keys(args).length > 0,
    });
    this.argv = argv;
    this.#usageError = problem;
    return this.jsonEnabled() ? super._run<T>() : withLocaleSafeOutput(() => super._run<T>());
  }

  protected override async parse<
    F extends FlagValues,
    B extends FlagValues,
    A extends Interfaces.OutputArgs<Interfaces.ArgInput>,
  >(options?: Interfaces.Input<F, B, A>, argv?: string[]): Promise<Interfaces.ParserOutput<F, B, A>> {
    this.parsed = true; // Without this, oclif warns after an early error that the command never parsed its flags.
    if (this.#usageError !== undefined) throw this.#usageError;
    try {
      return await super.parse(options, argv);
    } catch (error) {
      // On a terminal, oclif colours a part of the message. It also begins some lines with a tab.
      if (error instanceof Error)
        error.message = printableLines(stripVTControlCharacters(error.message).replaceAll("\n\t", "\n  "));
      throw error;
    }
  }

  protected override catch(error: Error): Promise<unknown> {
    const message = withoutSecrets(error.message, this.argv);
    if (message !== error.message) error.message = message;
    return super.catch(error);
  }

  /**
   * Shows the command's help. If this package is a plug-in of another oclif CLI, that CLI handles `--help`, but not
   * `-h` or `-help`.
   */
  async #showHelp(): Promise<void> {
    const Help = await loadHelpClass(this.config);
    await new Help(this.config, this.config.pjson.oclif.helpOptions).showHelp([this.id ?? ""]);
  }
}
