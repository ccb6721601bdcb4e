/**
 * Reads the nodes for a listing, and formats them as text and JSON. reading-command.ts decides when to read, and where
 * the output goes.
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
import type { Incident } from "../../beacon/incidents/incident.js";
import { type TableOptions, stdoutTableOptions } from "../terminal/columns.js";
import { printable } from "../terminal/printable.js";
import { progressLine } from "../terminal/progress.js";
import { verdictJson } from "../faults/verdict-json.js";
import { nodeFaultLines, outageLines } from "../faults/outages.js";
import { readFailureLines, statusHeaderLines } from "../faults/status-line.js";
import { wrapWords } from "../terminal/wrap.js";
import { type parseFilters, selectNodes, sortNodes } from "../sources/choose-nodes.js";
import type { ReadingFlags } from "./listing-flags.js";
import type { Overview } from "./wan-overview.js";
import type { DeniedPart } from "../sources/consul-reader.js";
import type { ClusterSource, WanSource } from "../sources/source.js";
import type { ClusterCache } from "../../beacon/quality/cluster-cache.js";
import { withNomadName } from "../sources/nomad-names.js";

export interface OutputRenderers<D> {
  /**
   * Reads what the command shows besides the nodes, such as Nomad's workloads. It runs concurrently with each read of
   * the nodes.
   */
  readAlongside?: (source: ClusterSource, signal: AbortSignal) => Promise<void>;
  /** Returns the incidents that `readAlongside` has read, so that the status line has their times. */
  incidents?: () => readonly Incident[];
  /** The beacons alone make a useful output, so a Consul token need not read KV. */
  needsOnlyCatalog?: true;
  /** The command can show the nodes of several datacenters together. */
  acceptsDatacenters?: true;
  /** Throws if these nodes cannot be shown as requested. That counts as a failed read. */
  check?: (nodes: readonly NodeView[]) => Promise<void>;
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
export interface ClusterReadResult {
  all: readonly NodeView[];
  /** The nodes that pass --node and --filter, sorted. */
  nodes: readonly NodeView[];
  /** The dependencies that do not respond to the sidecar. */
  silent: readonly DependencyOutage[];
  verdict: ClusterHealth;
  incidents?: readonly Incident[];
  /** The lines that say what the Consul token did not allow to check. */
  unchecked: readonly string[];
  warnings?: readonly string[] | undefined;
  /** The overview is set if several datacenters were read. `verdict` is then that of the worst one. */
  overview?: Overview;
}

const DENIED_WARNINGS: Record<DeniedPart, string> = {
  pins: "warning: the signatures are valid, but their keys could not be matched to the nodes: the Consul token has no permission to read the pinned keys in KV",
  states:
    "warning: links, reputation and workloads are unknown: the Consul token has no permission to read the node records in KV",
};

interface ListingDeps<D> {
  source: ClusterSource;
  flags: ReadingFlags;
  passes: ReturnType<typeof parseFilters>;
  renderers: OutputRenderers<D>;
  /** Gets the reasons why --node or --filter may find nothing. */
  hint: (line: string) => void;
}

export class Listing<D extends object> {
  /** The names of --node, kept so that --watch asks Nomad only once. */
  #names: string[] | undefined;

  constructor(private readonly deps: ListingDeps<D>) {}

  async read(signal: AbortSignal): Promise<ClusterReadResult> {
    const { source, flags, passes, renderers, hint } = this.deps;
    // An exit code of 0 under these flags must not rest on checks that were skipped.
    const mayLackKv = renderers.needsOnlyCatalog === true && !flags.strict && flags["fail-on"] === undefined;
    const [cluster] = await Promise.all([
      readCluster(source, mayLackKv, signal),
      renderers.readAlongside?.(source, signal),
    ]);
    const { all, overview } = cluster;
    // A node in a lost datacenter must not look like a wrong name.
    if (flags.node?.length) for (const why of overview?.missingReasons ?? []) hint(`warning: ${why}`);
    this.#names ??= await Promise.all((flags.node ?? []).map((name) => withNomadName(all, name)));
    const nodes = sortNodes(selectNodes(all, this.#names).filter(passes), flags.sort);
    if (nodes.length === 0) for (const line of passes.hints?.(all) ?? []) hint(line);
    await renderers.check?.(nodes);
    return { nodes, incidents: renderers.incidents?.() ?? [], ...cluster };
  }

  document({ nodes, silent, verdict, warnings, overview }: ClusterReadResult) {
    const { renderers, source } = this.deps;
    // A spread would evaluate the document's getters.
    return Object.assign(renderers.document(nodes, silent, verdict, source.cache), {
      ...(warnings && { warnings }),
      ...(overview?.json(Date.now()) ?? { verdict: verdictJson(verdict, Date.now()) }),
    });
  }

  /** If a later read has failed, its message `readFailure` replaces the header. */
  text(result: ClusterReadResult, readFailure?: string): string {
    const { renderers, source } = this.deps;
    const { nodes, verdict, overview } = result;
    const options = { ...stdoutTableOptions(), verdict, states: overview?.statesOf(nodes) };
    const header = readFailure === undefined ? headerLines(result, options) : readFailureLines(readFailure, options);
    // An empty table would say that the cluster has no links or faults.
    if (verdict.isStarting) return header.join("\n");
    return [...header, renderers.text(nodes, options, source.cache)].join("\n");
  }

  /** Returns the reasons for exit code 3, each with the flag that asks for it. */
  failures(result: ClusterReadResult): string[] {
    const { flags } = this.deps;
    return [
      ...(flags.strict ? strictFailureReasons(result) : []).map((reason) => `--strict: ${reason}`),
      ...failOnReasonsOf(flags["fail-on"], result).map((reason) => `--fail-on: ${reason}`),
    ];
  }
}

/** Returns true if the verdict has this level or a worse one. */
export function failsOn(level: FaultLevel | undefined, verdict: Pick<ClusterHealth, "level">): boolean {
  return level !== undefined && (verdict.level === "bad" || verdict.level === level);
}

/** Returns why a listing fails under --fail-on. Without any sidecar, a fault would go unnoticed. */
export function failOnReasons(level: FaultLevel | undefined, verdict: ClusterHealth): string[] {
  if (failsOn(level, verdict)) return [`the cluster is ${verdict.level}`];
  if (level === undefined) return [];
  if (verdict.isStarting) return ["the sidecar is still starting"];
  return verdict.hasNoSidecar ? ["no sidecar is in the cluster"] : [];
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
  const { readOverview } = await import("./wan-overview.js");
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
