/**
 * The run records of one allocation, in the code its chain or run log: samples and events become signed segments.
 * Unsigned data is only in memory. If the sidecar is killed, the log continues from its last segment, with a gap.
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

/** How many segments to keep on disk. The oldest are deleted first. */
export const KEPT_SEGMENTS = 96;
/** Samples in one segment, which has one signature and one write to disk. */
const SEGMENT_SAMPLES = 10;
/** Half of a segment is for events. Each counts 64 bytes beside its names, so that there are at most 512. */
const SEGMENT_EVENT_BYTES = 32 * 1024;
const EVENT_BYTES = 64;
/** If a sample is later than this many periods, the time before it is a gap without observation. */
const GAP_PERIODS = 2.5;
/** Reasons for a gap: the sidecar did not run or had not joined a cluster, or Nomad did not answer. */
const NOT_WATCHED = "not-watched";
const NO_ANSWER = "no-answer";
const ENDED: ReadonlySet<string> = new Set(["complete", "failed"]);

export interface Signing extends Signer {
  /** The node's own, as it stands. */
  beacon: { hash: string; sealed: Uint8Array };
}

export class AllocationChain {
  #log: RunLog = { segments: [], beacons: [], eventsUntilNs: {} };
  #last: Signed<ProofSegment> | undefined;
  /** Of each segment, the hash of the beacon that it names. */
  #named: readonly string[] = [];
  #spans: ProofSpan[] = [];
  #run: AllocationRun | undefined;
  /** Counted, and in no span yet. */
  #traffic: Traffic | undefined;

  /**
   * Throws if the stored segments are not a valid log of this node, because nothing can then be added. `write` returns
   * when the data is on disk.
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

  /** On the disk with the next segment. */
  takeDecision(sealed: Uint8Array): void {
    this.#log = { ...this.#log, decision: sealed };
  }

  /**
   * `usage`: absent if Nomad reports none. `traffic`: since the last sample; absent if it is not counted. Signs a
   * segment if it is due, and then throws what `write` throws.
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

  /** Signs the rest. */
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
    // Of one that has ended, nothing more is written.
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

  /** A task can have the name of something that every object inherits, such as `constructor`. */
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

/** The events of each segment. There is at least one segment, and more if the events do not fit into one. */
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

/** The first task's start, as far as Nomad remembers it. */
function startOf({ tasks }: AllocationRun): number {
  const told = tasks.flatMap(({ events }) => events).filter(({ type }) => type === "Started");
  return Math.min(
    ...tasks.flatMap(({ startedAtMs }) => startedAtMs ?? []),
    ...told.map(({ atNs }) => Math.floor(atNs / 1e6)),
  );
}
