/**
 * The commands that list nodes extend this class. It prints the listing (listing.ts), implements --watch, and exits
 * with 3 under --strict or --fail-on. A subclass supplies the text and JSON formats.
 *
 * The health verdict always covers the whole cluster, even if a filter is set. On a terminal it is printed first. If
 * stdout is a pipe, it goes to stderr, but only if something is wrong or stderr is a terminal.
 */
import { safeJson } from "../terminal/printable.js";
import { Screen } from "../terminal/screen.js";
import { formatIsoTime } from "../terminal/format-values.js";
import { printNote, wrapFor } from "../terminal/wrap.js";
import { nodeWarnings } from "../faults/outages.js";
import { verdictText } from "../faults/status-line.js";
import { runUntilInterrupted, watch } from "../command/daemon.js";
import { EXIT, describeFailure } from "../command/failure.js";
import { parseFilters } from "../sources/choose-nodes.js";
import { parseIntervalMs } from "../command/flags/flags.js";
import { type ReadingFlags, readingFlags } from "./listing-flags.js";
import { type ClusterReadResult, failsOn, Listing, type OutputRenderers } from "./listing.js";
import { PlainCommand } from "../command/plain-command.js";
import { withSource } from "../sources/source.js";

/** --watch draws on a screen if stdout is a terminal, and otherwise prints one listing after the other. */
interface WatchOutput {
  show(result: ClusterReadResult): void;
  showFailure(message: string, last: ClusterReadResult): void;
  close(): void;
}

export abstract class ReadingCommand extends PlainCommand {
  static override baseFlags = readingFlags;

  /**
   * Reads and prints the nodes. Returns the document that oclif prints under --json, or undefined under --watch, which
   * prints its own.
   */
  protected readAndPrint<D extends object>(flags: ReadingFlags, renderers: OutputRenderers<D>) {
    const passes = parseFilters(flags.filter ?? []);
    const intervalMs = parseIntervalMs(flags.interval);
    const hint = flags.watch ? () => {} : (line: string) => this.logToStderr(line);
    return withSource({ ...flags, acceptsDatacenters: renderers.acceptsDatacenters }, async (source) => {
      const listing = new Listing({ source, flags, passes, renderers, hint });
      const last = flags.watch ? await this.#watch(listing, intervalMs) : await this.#showOnce(listing);
      if (last === undefined) return undefined;
      for (const failure of listing.failures(last)) {
        this.logToStderr(failure);
        process.exitCode = EXIT.verification;
      }
      return flags.watch ? undefined : listing.document(last);
    });
  }

  async #showOnce(listing: Listing<object>): Promise<ClusterReadResult> {
    const result = await listing.read(new AbortController().signal);
    if (this.jsonEnabled()) for (const line of result.unchecked) printNote(line);
    else this.#print(listing, result);
    return result;
  }

  /** Watches until Ctrl-C, or until --strict or --fail-on fails. Resolves with the last result, if there was one. */
  async #watch(listing: Listing<object>, intervalMs: number): Promise<ClusterReadResult | undefined> {
    const output = process.stdout.isTTY && !this.jsonEnabled() ? screenOutput(listing) : this.#streamOutput(listing);
    let last: ClusterReadResult | undefined;
    const read = (signal: AbortSignal) => listing.read(signal);
    const show = (result: ClusterReadResult): boolean => {
      last = result;
      output.show(result);
      return listing.failures(result).length > 0;
    };
    const failed = (error: unknown): void => {
      if (last !== undefined) output.showFailure(describeFailure(error, this.ctor).message, last);
    };
    try {
      await runUntilInterrupted((signal) => watch({ intervalMs, read, show, failed }, signal));
    } finally {
      output.close();
    }
    return last;
  }

  #streamOutput(listing: Listing<object>): WatchOutput {
    return {
      show: (result) => {
        if (this.jsonEnabled()) process.stdout.write(`${safeJson(listing.document(result))}\n`);
        else this.#print(listing, result);
      },
      showFailure: (message) =>
        printNote(`warning: the read at ${formatIsoTime(Date.now())} failed, trying again: ${message}`),
      close: () => {},
    };
  }

  #print(listing: Listing<object>, result: ClusterReadResult): void {
    const { nodes, verdict, overview } = result;
    const isUrgent = verdict.isStarting === true || failsOn("degraded", verdict);
    // The verdict goes to stderr, because a program may be parsing stdout.
    if (overview === undefined && !process.stdout.isTTY && (process.stderr.isTTY || isUrgent))
      this.logToStderr(verdictText(verdict, Date.now()));
    this.log(listing.text(result));
    for (const line of warningsOf(result)) this.logToStderr(line);
    if (nodes.length === 0 && !verdict.isStarting) this.logToStderr("No nodes to show.");
  }
}

function screenOutput(listing: Listing<object>): WatchOutput {
  const screen = new Screen(process.stdout);
  const draw = (result: ClusterReadResult, readFailure?: string): void =>
    screen.draw(() => wrapFor(process.stdout, [listing.text(result, readFailure), ...warningsOf(result)].join("\n")));
  // The terminal must also be restored if the process exits at once.
  const close = (): void => {
    screen.leave();
    process.off("exit", close);
  };
  process.once("exit", close);
  return { show: draw, showFailure: (message, last) => draw(last, message), close };
}

function warningsOf({ nodes, unchecked }: ClusterReadResult): string[] {
  return [...nodeWarnings(nodes), ...unchecked];
}
