/**
 * The commands that list nodes extend this class. It reads, filters and prints the nodes, implements --watch, and exits
 * with 3 under --strict or --fail-on. A subclass supplies the text and JSON formats.
 *
 * The health verdict always covers the whole cluster, even if a filter is set. On a terminal it is printed first. If
 * stdout is a pipe, it goes to stderr, but only if something is wrong or stderr is a terminal.
 */
import {
  isCurrent,
  isRejected,
  isTrusted,
  type NodeView,
  type DependencyOutage,
} from "../../beacon/trust/node-view.js";
import type { FaultLevel } from "../../beacon/diagnosis/kinds.js";
import { type ClusterHealth, clusterHealthOf } from "../../beacon/diagnosis/verdict.js";
import { type TableOptions, stdoutTableOptions } from "../terminal/columns.js";
import { printable, safeJson } from "../terminal/printable.js";
import { progressLine } from "../terminal/progress.js";
import { Screen } from "../terminal/screen.js";
import { formatIsoTime } from "../terminal/format-values.js";
import { verdictJson } from "../views/nodes/faults.js";
import { nodeFaultLines, outageLines, nodeWarnings } from "../views/nodes/outages.js";
import { readFailureLines, statusHeaderLines, verdictText, wrapWords } from "../views/nodes/status-line.js";
import { runUntilInterrupted, watch } from "./daemon.js";
import { EXIT, describeFailure } from "./failure.js";
import { parseFilters, selectNodes, sortNodes } from "../flags/choose-nodes.js";
import { parseIntervalMs, type ReadingFlags, readingFlags } from "../flags/flags.js";
import { PlainCommand } from "./plain-command.js";
import type { Overview } from "../datacenters/overview.js";
import type { DeniedPart } from "../sources/consul-reader.js";
import { type ClusterSource, type WanSource, withSource } from "../sources/source.js";
import type { ClusterCache } from "../../beacon/quality/cluster-cache.js";

interface OutputRenderers<D> {
  /**
   * Reads what the command shows besides the nodes, such as Nomad's workloads. It runs concurrently with each read of
   * the nodes.
   */
  readAlongside?: (source: ClusterSource, signal: AbortSignal) => Promise<void>;
  /** The beacons alone make a useful output, so a Consul token need not read KV. */
  needsOnlyCatalog?: true;
  /** The command can show the nodes of several datacenters together. */
  acceptsDatacenters?: true;
  /** Throws if these nodes cannot be shown as requested. That counts as a failed read. */
  check?: (nodes: readonly NodeView[]) => void;
  /** Returns the text output, without a final newline. */
  text: (nodes: readonly NodeView[], options: TableOptions & { verdict: ClusterHealth }, cache: ClusterCache) => string;
  /** Returns the JSON output. `outages` lists the dependencies, such as Consul, that do not respond to the sidecar. */
  document: (
    nodes: readonly NodeView[],
    outages: readonly DependencyOutage[],
    verdict: ClusterHealth,
    cache: ClusterCache,
  ) => D;
}

/** Holds the result of reading the cluster once. */
interface ClusterReadResult {
  all: readonly NodeView[];
  /** These are the nodes that pass --node and --filter, sorted. */
  nodes: readonly NodeView[];
  /** These dependencies do not respond to the sidecar. */
  silent: readonly DependencyOutage[];
  verdict: ClusterHealth;
  /** These lines say what the Consul token did not allow to check. */
  unchecked: readonly string[];
  warnings?: readonly string[] | undefined;
  /** The overview is set if several datacenters were read. `verdict` is then that of the worst one. */
  overview?: Overview;
}

const DENIED_WARNINGS: Record<DeniedPart, string> = {
  pins: "warning: signatures were verified, but not whose keys made them: the Consul token may not read the pinned keys in KV",
  states: "warning: links, reputation and workloads are unknown: the Consul token may not read the node records in KV",
};

export abstract class ReadingCommand extends PlainCommand {
  static override baseFlags = readingFlags;

  /**
   * Reads and prints the nodes. Returns the document that oclif prints under --json, or undefined under --watch, which
   * prints its own.
   */
  protected readAndPrint<D extends object>(flags: ReadingFlags, renderers: OutputRenderers<D>) {
    const { text, document, check, readAlongside: also, needsOnlyCatalog, acceptsDatacenters } = renderers;
    // An exit code of 0 under these flags must not rest on checks that were skipped.
    const mayLackKv = needsOnlyCatalog === true && !flags.strict && flags["fail-on"] === undefined;
    const passes = parseFilters(flags.filter ?? []);
    const everyMs = parseIntervalMs(flags.interval);
    return withSource({ ...flags, acceptsDatacenters }, async (source) => {
      const read = async (signal: AbortSignal): Promise<ClusterReadResult> => {
        const [cluster] = await Promise.all([readCluster(source, mayLackKv, signal), also?.(source, signal)]);
        const { all, overview } = cluster;
        // A node in a lost datacenter must not look like a wrong name.
        if (flags.node?.length && !flags.watch)
          for (const why of overview?.missingReasons ?? []) this.logToStderr(`warning: ${why}`);
        const nodes = sortNodes(selectNodes(all, flags.node ?? []).filter(passes), flags.sort);
        if (nodes.length === 0 && !flags.watch) for (const hint of passes.hints?.(all) ?? []) this.logToStderr(hint);
        check?.(nodes);
        return { nodes, ...cluster };
      };
      // A spread would evaluate the document's getters.
      const documentOf = ({ nodes, silent, verdict, warnings, overview }: ClusterReadResult) =>
        Object.assign(document(nodes, silent, verdict, source.cache), {
          ...(warnings && { warnings }),
          ...(overview?.json(Date.now()) ?? { verdict: verdictJson(verdict, Date.now()) }),
        });
      const textOf = (snapshot: ClusterReadResult, readFailure?: string): string => {
        const { nodes, verdict, overview } = snapshot;
        const options = { ...stdoutTableOptions(), verdict, states: overview?.statesOf(nodes) };
        const header =
          readFailure === undefined ? headerLines(snapshot, options) : readFailureLines(readFailure, options);
        return [...header, text(nodes, options, source.cache)].join("\n");
      };
      const print = (snapshot: ClusterReadResult): void => {
        const { nodes, verdict, overview } = snapshot;
        // The verdict goes to stderr, because a program may be parsing stdout.
        if (overview === undefined && !process.stdout.isTTY && (process.stderr.isTTY || failsOn("degraded", verdict)))
          this.logToStderr(verdictText(verdict, Date.now()));
        this.log(textOf(snapshot));
        for (const line of [...nodeWarnings(nodes), ...snapshot.unchecked]) this.logToStderr(line);
        if (nodes.length === 0) this.logToStderr("No nodes to show.");
      };
      const faultsOf = (snapshot: ClusterReadResult): string[] => [
        ...(flags.strict ? strictFailureReasons(snapshot).map((fault) => `--strict: ${fault}`) : []),
        ...failOnReasonsOf(flags["fail-on"], snapshot).map((reason) => `--fail-on: ${reason}`),
      ];

      let last: ClusterReadResult | undefined;
      if (!flags.watch) {
        last = await read(new AbortController().signal);
        if (!this.jsonEnabled()) print(last);
        else for (const line of last.unchecked) process.stderr.write(`${line}\n`);
      } else {
        const screen = process.stdout.isTTY && !this.jsonEnabled() ? new Screen(process.stdout) : undefined;
        const leave = (): void => screen?.leave();
        const draw = (readFailure?: string): void =>
          screen?.draw(() =>
            last === undefined
              ? ""
              : [textOf(last, readFailure), ...nodeWarnings(last.nodes), ...last.unchecked].join("\n"),
          );
        const show = (next: ClusterReadResult): boolean => {
          last = next;
          if (screen !== undefined) draw();
          else if (this.jsonEnabled()) process.stdout.write(`${safeJson(documentOf(next))}\n`);
          else print(next);
          return faultsOf(next).length > 0;
        };
        const failed = (error: unknown): void => {
          const { message } = describeFailure(error, this.ctor);
          if (screen !== undefined) draw(message);
          else
            process.stderr.write(
              `warning: the read at ${formatIsoTime(Date.now())} failed, trying again: ${message}\n`,
            );
        };
        process.once("exit", leave);
        try {
          await runUntilInterrupted((signal) => watch({ intervalMs: everyMs, read, show, failed }, signal));
        } finally {
          leave();
          process.off("exit", leave);
        }
      }
      if (last === undefined) return undefined;
      for (const fault of faultsOf(last)) {
        this.logToStderr(fault);
        process.exitCode = EXIT.verification;
      }
      return flags.watch ? undefined : documentOf(last);
    });
  }
}

/** Returns true if the verdict has this level or a worse one. */
export function failsOn(level: FaultLevel | undefined, verdict: Pick<ClusterHealth, "level">): boolean {
  return level !== undefined && (verdict.level === "bad" || verdict.level === level);
}

/** Returns why a listing fails under --fail-on. Without any sidecar, a fault would go unnoticed. */
export function failOnReasons(level: FaultLevel | undefined, verdict: ClusterHealth): string[] {
  if (failsOn(level, verdict)) return [`the cluster is ${verdict.level}`];
  return level !== undefined && verdict.hasNoSidecar ? ["no sidecar is in the cluster"] : [];
}

function failOnReasonsOf(level: FaultLevel | undefined, { verdict, overview }: ClusterReadResult): string[] {
  if (overview === undefined || level === undefined) return failOnReasons(level, verdict);
  return [
    ...overview.missingReasons,
    ...overview.wan.datacenters.flatMap((one) => failOnReasons(level, one.verdict).map((why) => `${one.name}: ${why}`)),
  ];
}

async function readCluster(
  source: ClusterSource,
  mayLackKv: boolean,
  signal: AbortSignal,
): Promise<Omit<ClusterReadResult, "nodes">> {
  const line = progressLine(process.stderr, `Reading from ${source.name}`);
  try {
    if (source.wan !== undefined) return await readDatacenters(source.wan, mayLackKv, signal);
    const denied = new Set<DeniedPart>();
    const onProgress = (step: string) => line.update(`${source.name}: ${step}`);
    const onDenied = mayLackKv ? (part: DeniedPart) => denied.add(part) : undefined;
    const { views: all, silent, warnings } = await source.read(signal, onProgress, onDenied);
    const nowMs = Date.now();
    const links = source.cache.links(all, nowMs);
    const verdict = clusterHealthOf({ nodes: all, links, silent, nowMs, areLinksDenied: denied.has("states") });
    return { all, silent, verdict, warnings, unchecked: deniedWarnings(denied) };
  } finally {
    line.end();
  }
}

async function readDatacenters(wan: WanSource, mayLackKv: boolean, signal: AbortSignal) {
  const { readOverview } = await import("../datacenters/overview.js");
  const overview = await readOverview(wan, mayLackKv, signal);
  const { datacenters } = overview.wan;
  return {
    all: datacenters.flatMap(({ nodes }) => nodes),
    silent: [],
    verdict: overview.worst.verdict,
    unchecked: datacenters.flatMap(({ name, denied }) => deniedWarnings(denied).map((line) => `${line} of ${name}`)),
    overview,
  };
}

function deniedWarnings(denied: ReadonlySet<DeniedPart>): string[] {
  return [...denied].sort().map((part) => DENIED_WARNINGS[part]);
}

function headerLines(snapshot: ClusterReadResult, options: TableOptions): string[] {
  const { all, nodes, silent, warnings = [], overview } = snapshot;
  const nowMs = Date.now();
  const wrapped = (lines: readonly string[]) => lines.flatMap((line) => wrapWords(printable(line), options.columns));
  if (overview !== undefined) return [...wrapped(overview.headerLines(nowMs)), "", ...nodeFaultLines(nodes, nowMs)];
  return options.columns === Infinity
    ? [...wrapped(warnings), ...outageLines(silent, nowMs), ...nodeFaultLines(nodes, nowMs)]
    : [...statusHeaderLines({ ...snapshot, nodes: all, nowMs }, options), ...wrapped(warnings), ""];
}

/**
 * Returns the reasons why --strict fails. A trusted node has a `detail` only if one of its records failed verification,
 * such as its state in KV.
 */
function strictFailureReasons({ nodes, silent, overview }: ClusterReadResult): string[] {
  const faultFor = (what: string, applies: (view: NodeView) => boolean): string[] => {
    const names = nodes.filter(applies).map(({ name }) => printable(name));
    return names.length === 0 ? [] : [`${what} for ${names.join(", ")}`];
  };
  return [
    ...(overview?.missingReasons ?? []),
    ...faultFor(
      "verification failed",
      ({ trust, detail }) => isRejected(trust) || (isTrusted(trust) && detail !== undefined),
    ),
    ...faultFor("the values are not current", (view) => view.beacon !== undefined && !isCurrent(view)),
    ...outageLines(silent, Date.now())
      .slice(0, 1)
      .map((cause) => `the values may be out of date. ${cause}`),
  ];
}
