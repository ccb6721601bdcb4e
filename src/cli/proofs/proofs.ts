/** Formats the output of the `proof` commands, including what a run record does not prove. Unknown is null in JSON. */
import type { ProofFileResult, VerifiedChain } from "../../beacon/proofs/proof-file.js";
import type { MergedProofs, MergedProofsResult } from "../../beacon/proofs/proof-merge.js";
import { segmentEndMs } from "../../beacon/proofs/proof-record.js";
import type { StoredRunLog } from "./run-logs.js";
import { labelledLines, undefinedToNull, joinLines, pick } from "../terminal/printable.js";
import { formatBytes, pluralize, formatDollars, formatIsoTime, formatMs } from "../terminal/format-values.js";
import { type Columns, layOutTable, renderTableWithNotes, type TableOptions } from "../terminal/columns.js";

type ProofListDocument = ReturnType<typeof proofListDocument>;
type ProofVerifyDocument = ReturnType<typeof proofVerifyDocument>;
type Chain = ProofVerifyDocument["chains"][number];

const UNPROVEN_CLAIMS = [
  "that the node reported the truth: only that its key signed this, and that nothing was changed since",
  "what the job was or did: only its hash is recorded",
  "what happened between two samples: memory and CPU are measured at each sample",
  "that other nodes counted the same traffic: `cluster usage` shows that",
  "that there are no newer entries, if the allocation had not ended",
];
const UNPROVEN_CLAIM_IF_MERGED =
  "that the merged file has everything that ran, or who merged it and when: the root is not signed";

export function proofListDocument(kept: readonly StoredRunLog[]) {
  return {
    schemaVersion: 1,
    proofs: kept.map(({ allocation, segments, newest: { record } }) => ({
      allocation,
      ...pick(record, "job", "namespace", "node", "driver"),
      segments: segments.length,
      until: formatIsoTime(segmentEndMs(record)),
      ended: record.ended || null,
      restarts: record.totals.restarts,
    })),
  };
}

const LIST_COLUMNS: Columns<ProofListDocument["proofs"][number]> = {
  allocation: { cell: ({ allocation }) => allocation.slice(0, 8), isLeftAligned: true },
  job: { cell: ({ job, namespace }) => job + namespaceText(namespace), isLeftAligned: true, shrinkOrder: 1 },
  driver: { isLeftAligned: true, dropOrder: 1 },
  ended: { isLeftAligned: true },
  until: { isLeftAligned: true },
  entries: { cell: ({ segments }) => `${segments}`, dropOrder: 2 },
  restarts: { cell: ({ restarts }) => `${restarts}`, dropOrder: 3 },
};

/** Renders the list without a trailing newline. A terminal gets a table, and a pipe one full line for each record. */
export function proofListText({ proofs }: ProofListDocument, options: TableOptions): string {
  if (proofs.length === 0)
    return "No run records: no Nomad allocation has run on this node since its sidecar was started.";
  if (options.columns !== Infinity) return renderTableWithNotes(layOutTable(LIST_COLUMNS, proofs, options));
  return joinLines(
    proofs.map(({ allocation, job, namespace, driver, segments, until, ended, restarts }) =>
      [
        allocation,
        job + namespaceText(namespace),
        driver,
        ended ?? "not ended",
        `until ${until}`,
        `${segments} ${segments === 1 ? "entry" : "entries"}`,
        pluralize(restarts, "restart"),
      ].join("  "),
    ),
  );
}

/**
 * Builds the JSON output. `count` is the number of allocations under the Merkle root, and `places` lists those in the
 * file.
 */
export function proofMergeDocument({ aggregate, proofs }: MergedProofs) {
  return {
    schemaVersion: 1,
    ...pick(aggregate, "root", "count"),
    places: proofs.map(({ allocation, index, path }) => ({ allocation, index, hashes: path.length })),
  };
}

/** Returns the one-line summary of a merged file. `path` is not escaped. */
export function proofMergeText(path: string, { root, count, places }: ReturnType<typeof proofMergeDocument>): string {
  const [only, ...others] = places;
  const what =
    only !== undefined && others.length === 0 && count > 1
      ? `allocation ${only.allocation}`
      : pluralize(places.length, "allocation");
  return `${path}: ${what}, root ${root}`;
}

/** Builds the JSON output of `proof verify`. `trusted` holds the keys in hex, and `isCompared` is true with --root. */
export function proofVerifyDocument(
  verdict: ProofFileResult | MergedProofsResult,
  trusted: ReadonlySet<string>,
  isCompared = false,
) {
  const merged = verdict.ok && "aggregate" in verdict ? verdict : undefined;
  return {
    schemaVersion: 1,
    verified: verdict.ok,
    /**
     * Describes the first verification error, or is null if there is none. Chains (one per allocation) and their
     * entries are numbered from 1.
     */
    broken: verdict.ok
      ? null
      : undefinedToNull({ step: verdict.step, chain: verdict.chain, entry: verdict.position, detail: verdict.detail }),
    chains: verdict.ok ? verdict.chains.map((chain) => chainDocument(chain, trusted)) : [],
    notProved: merged === undefined ? UNPROVEN_CLAIMS : [...UNPROVEN_CLAIMS, UNPROVEN_CLAIM_IF_MERGED],
    /** Null if the file comes from `proof export` or fails verification. */
    aggregate:
      merged === undefined
        ? null
        : {
            ...pick(merged.aggregate, "root", "count"),
            inFile: merged.chains.length,
            heldAgainst: isCompared ? "given" : null,
          },
  };
}

function chainDocument(chain: VerifiedChain, trusted: ReadonlySet<string>) {
  const { last, signers, verdict, root, spans, beacons, decision } = chain;
  const { record } = last;
  const { totals } = verdict;
  const latest = beacons?.at(-1);
  const figures = (name: "memoryBytes" | "cpuPpm"): number[] => spans.flatMap((span) => span[name] ?? []);
  const [memory, cpu] = [figures("memoryBytes"), figures("cpuPpm")];
  return undefinedToNull({
    ...pick(record, "node", "datacenter", "allocation", "job", "namespace", "taskGroup", "jobVersion"),
    jobSha256: record.jobHash,
    driver: record.driver,
    decisionId: record.decisionId,
    decision: decision && {
      ...decision,
      decidedAt: formatIsoTime(decision.decidedAtMs),
      trusted: trusted.has(decision.deciderKey) || signers.includes(decision.deciderKey),
    },
    beaconSha256: record.beaconHash,
    beacons: latest && {
      count: beacons?.length ?? 0,
      latest: {
        ...pick(latest, "epoch", "sequence"),
        issuedAt: formatIsoTime(latest.issuedAtMs),
        latencyUs: latest.latency?.us,
        priceMicroUsdPerGb: latest.priceMicroUsdPerGb,
        isDefaultPrice: latest.isDefaultPrice === true,
      },
    },
    segments: chain.segments,
    prunedSegments: verdict.prunedSegments,
    signers,
    from: formatIsoTime(verdict.startedMs),
    until: formatIsoTime(verdict.endedMs),
    ended: record.ended || undefined,
    ...pick(totals, "watchedMs", "gapMs", "restarts"),
    gaps: verdict.gaps,
    memory: { samples: memory.length, maxBytes: maxOrUndefined(memory) },
    cpu: { samples: cpu.length, maxPpm: maxOrUndefined(cpu) },
    traffic: totals.traffic && {
      ...totals.traffic,
      portsOnly: record.portsOnly === true,
      partial: record.partial === true,
    },
    events: chain.events.map((event) => ({
      ...pick(event, "task", "type"),
      at: formatIsoTime(event.atMs),
      exitCode: event.exitCode,
      signal: event.signal,
    })),
    root: root && {
      sha256: root.aggregate.root,
      chains: root.aggregate.count,
      issuedAt: formatIsoTime(root.aggregate.issuedAtMs),
      entry: root.position,
    },
  });
}

function maxOrUndefined(figures: readonly number[]): number | undefined {
  return figures.length === 0 ? undefined : Math.max(...figures);
}

/** Renders the result of `proof verify` without a trailing newline. */
export function proofVerifyText({ broken, chains, notProved, aggregate }: ProofVerifyDocument): string {
  if (broken !== null) {
    const { step, chain, entry, detail } = broken;
    const place = [chain === null ? [] : `chain ${chain}`, entry === null ? [] : `entry ${entry}`].flat().join(", ");
    return joinLines(`fails verification: ${step}${place && ` (${place})`}: ${detail}`);
  }
  // The lines are passed as one array and not spread, because a merged file can have more lines than a call can have
  // arguments.
  return joinLines(
    aggregate && merkleRootLines(aggregate),
    chains.flatMap(chainLines),
    "Not proved:",
    ...notProved.map((line) => `  ${line}`),
  );
}

function merkleRootLines({
  root,
  count,
  inFile,
  heldAgainst,
}: NonNullable<ProofVerifyDocument["aggregate"]>): string[] {
  const found = inFile === count ? "all are in the file and verified" : `${inFile} of them in the file, verified`;
  const compared =
    heldAgainst === null ? "not compared; to compare it with yours, add --root" : "the same as the one that you gave";
  return [`Root ${root} of ${pluralize(count, "allocation")}: ${found}`, `  root       ${compared}`];
}

function chainLines(chain: Chain): string[] {
  const { root, memory, cpu, prunedSegments: pruned, decisionId, decision } = chain;
  const peakText = (text: string | false, samples: number): string =>
    text === false ? "unknown: Nomad reported no value" : `at most ${text} in ${pluralize(samples, "sample")}`;
  const gaps = chain.gaps.map(({ reason, ms }) => `, ${reason} ${formatSeconds(ms)}`).join("");
  return [
    `Allocation ${chain.allocation} of ${chain.job}/${chain.taskGroup}${namespaceText(chain.namespace)}: verified`,
    ...labelledLines(13, {
      "  node": `${chain.node} in ${chain.datacenter}, signed with key ${chain.signers.join(", then ")}`,
      "  job": `version ${chain.jobVersion}, sha256 ${chain.jobSha256}, driver ${chain.driver}`,
      "  beacon": beaconText(chain),
      "  decision":
        decisionId === null
          ? "none: not started by `cluster spawn`"
          : decision === null
            ? `${decisionId}, not in the file`
            : `${decision.id}, ${decision.decidedAt}: ` +
              `the node was number ${decision.place} of ${pluralize(decision.candidates, "candidate")}`,
      "  decided by":
        decision &&
        `${decision.decider.node}, key ${decision.deciderKey}${decision.trusted ? "" : ", which is not one of the given keys"}`,
      "  policy": decision?.policies.map(({ role, name, sha256 }) => `${role} ${name}, sha256 ${sha256}`),
      "  time": `${chain.from} to ${chain.until}: ${chain.ended ?? "had not ended"}, ${pluralize(chain.restarts, "restart")}`,
      "  observed": `${formatSeconds(chain.watchedMs)}; not observed ${formatSeconds(chain.gapMs)}${gaps}`,
      "  memory": peakText(memory.maxBytes !== null && formatBytes(memory.maxBytes), memory.samples),
      "  CPU": peakText(cpu.maxPpm !== null && `${(cpu.maxPpm / 1e6).toFixed(3)} cores`, cpu.samples),
      "  traffic": trafficText(chain),
      "  event": chain.events.map(
        ({ task, type, at, exitCode, signal }) =>
          `${at}  ${task}  ${type}${exitCode === null ? "" : `, exit code ${exitCode}`}${signal === null ? "" : `, signal ${signal}`}`,
      ),
      "  entries": `${chain.segments}, none missing${pruned === 0 ? "" : `; the node deleted ${pruned} older ones`}`,
      "  root":
        root === null
          ? "none in the file: the node had not published one yet"
          : `${root.sha256} of ${pluralize(root.chains, "allocation")}, ${root.issuedAt}, contains entry ${root.entry}`,
    }),
  ];
}

function namespaceText(namespace: string): string {
  return namespace === "default" ? "" : ` (${namespace})`;
}

function trafficText({ traffic }: Chain): string {
  if (traffic === null) return "unknown: not counted";
  const { bytesIn, bytesOut, meteredMs, portsOnly, partial } = traffic;
  const marks = (portsOnly ? ", ports only" : "") + (partial ? ", partial" : "");
  return `${formatBytes(bytesIn)} in, ${formatBytes(bytesOut)} out, counted for ${formatSeconds(meteredMs)}${marks}`;
}

function beaconText({ beacons, beaconSha256 }: Chain): string {
  if (beacons === null) return `sha256 ${beaconSha256}, not in the file`;
  const { sequence, epoch, latencyUs, priceMicroUsdPerGb: price, isDefaultPrice } = beacons.latest;
  const latency = latencyUs === null ? "latency unmeasured" : formatMs(latencyUs / 1_000);
  const priced = price === null ? ", price unknown" : isDefaultPrice ? "" : `, ${formatDollars(price / 1e6)}/GB`;
  return `${pluralize(beacons.count, "record")} of the node, the last of epoch ${epoch}, sequence ${sequence}: ${latency}${priced}`;
}

function formatSeconds(ms: number): string {
  return `${(ms / 1_000).toFixed(1)} s`;
}
