/**
 * Builds the run log of one allocation: a hash chain of signed run records ("segments") made from samples and task
 * events. Unsigned samples are only in memory, so after a crash the log continues from its last segment with a gap.
 */
import { createHash } from "node:crypto";
import type { Signed } from "../../beacon/records/envelope.js";
import { MAX_U32 } from "../../beacon/records/fields.js";
import { checkChain, nextSegment } from "../../beacon/proofs/proof-chain.js";
import {
  addTraffic,
  endOf,
  type ProofEvent,
  type ProofSegment,
  type ProofSpan,
} from "../../beacon/proofs/proof-record.js";
import type { Traffic } from "../../beacon/records/record.js";
import type { AllocationUsage } from "../../agents/nomad/api.js";
import { openOwn, RUN_LOGS, type RunLog, type Signer, signNext } from "./signed-series.js";
import type { AllocationRun } from "./allocation-run.js";

/** The oldest segments are deleted from disk when a log has more than this many. */
export const KEPT_SEGMENTS = 96;
/** Samples are batched, because each segment costs one signature and one disk write. */
const SEGMENT_SAMPLES = 10;
/** Events may fill half of a segment. Each one counts 64 bytes plus its names, so a segment has at most 512. */
const SEGMENT_EVENT_BYTES = 32 * 1024;
const EVENT_BYTES = 64;
/** A sample that comes more than this many sample intervals after the previous one is recorded as a gap. */
const GAP_PERIODS = 2.5;
/** A gap is "not-watched" if the sidecar was down or outside a cluster, and "no-answer" if Nomad did not respond. */
const NOT_WATCHED = "not-watched";
const NO_ANSWER = "no-answer";
const ENDED: ReadonlySet<string> = new Set(["complete", "failed"]);

export interface Signing extends Signer {
  /** This is the node's current beacon, which each new segment references by its hash. */
  beacon: { hash: string; sealed: Uint8Array };
}

export class AllocationChain {
  #log: RunLog = { segments: [], beacons: [], eventsUntilNs: {} };
  #last: Signed<ProofSegment> | undefined;
  /** The list has, for each stored segment, the hash of the beacon that it references. */
  #named: readonly string[] = [];
  #spans: ProofSpan[] = [];
  #run: AllocationRun | undefined;
  /** This traffic has been counted but is not part of a span yet. */
  #traffic: Traffic | undefined;

  /**
   * Throws if the stored segments are not a valid log of this node, because nothing can be appended to them. `write`
   * must return only when the data is on disk.
   */
  constructor(
    private readonly sampleMs: number,
    kept: RunLog | null,
    trust: { isOwnKey: (hex: string) => boolean },
    private readonly write: (kept: RunLog) => void,
  ) {
    if (kept === null) return;
    const opened = kept.segments.map((sealed) => openOwn(RUN_LOGS, sealed, trust));
    const verdict = checkChain(opened);
    if (!verdict.ok) throw new Error(`segment ${verdict.position} of ${opened.length}: ${verdict.detail}`);
    [this.#log, this.#last] = [kept, opened.at(-1)];
    this.#named = opened.map(({ record }) => record.beaconHash);
  }

  get ended(): boolean {
    return (this.#last?.record.ended ?? "") !== "";
  }
  get newest(): Signed<ProofSegment> | undefined {
    return this.#last;
  }

  get hasDecision(): boolean {
    return this.#log.decision !== undefined;
  }

  /** Attaches the signed placement decision, which is written to disk with the next segment. */
  takeDecision(sealed: Uint8Array): void {
    this.#log = { ...this.#log, decision: sealed };
  }

  /**
   * Adds one sample, and signs a segment if one is due. Throws what `write` throws. `usage` is undefined if Nomad
   * reports none. `traffic` covers the time since the last sample, and is undefined if traffic is not counted.
   */
  see(
    run: AllocationRun,
    usage: AllocationUsage | undefined,
    nowMs: number,
    signing: Signing,
    traffic?: Traffic,
  ): void {
    if (this.ended) return;
    this.#traffic = addTraffic(this.#traffic, traffic);
    const watched = this.#run !== undefined;
    this.#run = run;
    const ended = ENDED.has(run.clientStatus);
    const finishedAtMs = run.tasks.flatMap(({ finishedAtMs: at }) => at ?? []);
    if (ended) this.#cover(run, finishedAtMs.length > 0 ? Math.max(...finishedAtMs) : nowMs, {}, watched);
    else if (run.clientStatus === "running" && usage !== undefined) this.#cover(run, nowMs, usage, watched);
    const told = this.#newEvents(run).length > 0;
    if (this.#last === undefined || told || ended || this.#spans.length >= SEGMENT_SAMPLES)
      this.#seal(run, nowMs, signing);
  }

  /** Signs the samples that are not in a segment yet. */
  flush(nowMs: number, signing: Signing): void {
    if (this.#run !== undefined && !this.ended && this.#spans.length > 0) this.#seal(this.#run, nowMs, signing);
  }

  get #endMs(): number | undefined {
    return this.#spans.at(-1)?.endMs ?? (this.#last === undefined ? undefined : endOf(this.#last.record));
  }

  #cover(run: AllocationRun, untilMs: number, usage: AllocationUsage, watched: boolean): void {
    const fromMs = this.#endMs ?? startOf(run);
    if (untilMs <= fromMs) return; // the clock went back, or the allocation ended before the last sample
    const late = untilMs - fromMs > GAP_PERIODS * this.sampleMs;
    const traffic =
      this.#traffic === undefined
        ? {}
        : { traffic: { ...this.#traffic, meteredMs: Math.min(this.#traffic.meteredMs, untilMs - fromMs) } };
    this.#traffic = undefined;
    this.#spans.push({ endMs: untilMs, ...(late ? { gap: watched ? NO_ANSWER : NOT_WATCHED } : usage), ...traffic });
  }

  #seal(run: AllocationRun, nowMs: number, signing: Signing): void {
    const { node, datacenter, epoch, beacon } = signing;
    const { clientStatus, tasks, ...subject } = run;
    const ended = ENDED.has(clientStatus) ? clientStatus : "";
    const restarts = tasks.reduce((sum, task) => Math.min(MAX_U32, sum + task.restarts), 0);
    const parts = inSegments(this.#newEvents(run));
    let last = this.#last;
    const added = parts.map((events, i) => {
      const before = last?.record;
      const segment = nextSegment(
        {
          ...subject,
          node: before?.node ?? node,
          datacenter: before?.datacenter ?? datacenter,
          jobHash: before?.jobVersion === subject.jobVersion ? before.jobHash : subject.jobHash,
        },
        last,
        startOf(run),
        {
          epoch,
          issuedAtMs: nowMs,
          beaconHash: beacon.hash,
          ended: i === parts.length - 1 ? ended : "",
          spans: i === 0 ? this.#spans : [],
          events,
          restarts: Math.max(before?.totals.restarts ?? 0, restarts),
        },
        KEPT_SEGMENTS,
      );
      last = signNext(RUN_LOGS, segment, signing);
      return last;
    });
    const signed = added.at(-1) as Signed<ProofSegment>;
    const keeps = signed.record.index + 1 - signed.record.keptFrom;
    const named = [...this.#named, ...added.map(() => beacon.hash)].slice(-keeps);
    const beacons = new Map([
      ...this.#log.beacons.map((sealed) => [sha256(sealed), sealed] as const),
      [beacon.hash, beacon.sealed] as const,
    ]);
    const log: RunLog = {
      ...this.#log,
      segments: [...this.#log.segments, ...added.map(({ sealed }) => sealed)].slice(-keeps),
      beacons: [...new Set(named)].flatMap((hash) => beacons.get(hash) ?? []),
      eventsUntilNs: this.#untilNs(run),
    };
    this.write(log);
    // An ended allocation's log is never written again, so its segments need not stay in memory.
    this.#log = ended === "" ? log : { ...log, segments: [] };
    [this.#last, this.#spans, this.#named] = [signed, [], named];
  }

  #newEvents(run: AllocationRun): ProofEvent[] {
    return run.tasks
      .flatMap(({ name, events }) =>
        events
          .filter(({ atNs }) => atNs > this.#recordedUntilNs(name))
          .map(({ atNs, ...event }) => ({ task: name, atMs: Math.floor(atNs / 1e6), ...event })),
      )
      .sort((a, b) => a.atMs - b.atMs);
  }

  /** Uses hasOwn because a task can be named like an inherited property, such as `constructor`. */
  #recordedUntilNs(task: string): number {
    return (Object.hasOwn(this.#log.eventsUntilNs, task) ? this.#log.eventsUntilNs[task] : undefined) ?? 0;
  }

  #untilNs(run: AllocationRun): Record<string, number> {
    const latest = run.tasks.map(
      ({ name, events }) => [name, Math.max(this.#recordedUntilNs(name), ...events.map(({ atNs }) => atNs))] as const,
    );
    return { ...this.#log.eventsUntilNs, ...Object.fromEntries(latest) };
  }
}

/** Splits the events into batches that each fit into a segment. Returns at least one batch, which can be empty. */
function inSegments(events: readonly ProofEvent[]): ProofEvent[][] {
  const parts: ProofEvent[][] = [];
  let [part, sizeBytes] = [[] as ProofEvent[], 0];
  for (const event of events) {
    const eventBytes = EVENT_BYTES + Buffer.byteLength(event.task + event.type);
    if (sizeBytes + eventBytes > SEGMENT_EVENT_BYTES) {
      parts.push(part);
      [part, sizeBytes] = [[], 0];
    }
    part.push(event);
    sizeBytes += eventBytes;
  }
  return [...parts, part];
}

function sha256(bytes: Uint8Array): string {
  return createHash("sha256").update(bytes).digest("hex");
}

/** Returns the earliest task start that Nomad still reports, in Unix milliseconds. */
function startOf({ tasks }: AllocationRun): number {
  const told = tasks.flatMap(({ events }) => events).filter(({ type }) => type === "Started");
  return Math.min(
    ...tasks.flatMap(({ startedAtMs }) => startedAtMs ?? []),
    ...told.map(({ atNs }) => Math.floor(atNs / 1e6)),
  );
}
