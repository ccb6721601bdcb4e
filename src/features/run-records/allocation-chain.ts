/**
 * Builds the run log of one allocation: a hash chain of signed run records ("segments") made from samples and task
 * events. Unsigned samples are only in memory, so after a crash the log continues from its last segment with a gap.
 */
import { hash } from "node:crypto";
import type { Signed } from "../../beacon/records/envelope.js";
import { MAX_U32 } from "../../base/fields.js";
import { checkChain, buildNextSegment } from "../../beacon/proofs/proof-chain.js";
import {
  addTraffic,
  joinTrafficMarks,
  type TrafficMarks,
  segmentEndMs,
  type ProofEvent,
  type ProofSegment,
  type ProofSpan,
} from "../../beacon/proofs/proof-record.js";
import type { Traffic } from "../../beacon/records/record.js";
import type { AllocationUsage } from "../../agents/nomad/api.js";
import { verifyOwnRecord, RUN_LOGS, type RunLog, type Signer, signAndVerify } from "../signed-series.js";
import type { AllocationRun } from "./allocation-run.js";

/** An allocation's log keeps at most this many signed run records (segments) on disk. The oldest are deleted. */
export const MAX_STORED_SEGMENTS = 96;
/** Usage samples are batched, because each signed run record (segment) costs one signature and one disk write. */
const SAMPLES_PER_SEGMENT = 10;
/**
 * Nomad task events may fill half of a signed run record (segment). An event counts as 64 bytes plus its task name and
 * type, so a record holds at most 512 events.
 */
const MAX_EVENT_BYTES_PER_SEGMENT = 32 * 1024;
const EVENT_OVERHEAD_BYTES = 64;
/** A sample that comes more than this many sample intervals after the previous one is recorded as a gap. */
const GAP_THRESHOLD_INTERVALS = 2.5;
/**
 * A gap in the usage samples is "not-watched" if the sidecar was down or outside a cluster, and "no-answer" if Nomad
 * did not respond.
 */
const GAP_NOT_WATCHED = "not-watched";
const GAP_NO_ANSWER = "no-answer";
const TERMINAL_STATUSES: ReadonlySet<string> = new Set(["complete", "failed"]);

export interface SignerWithBeacon extends Signer {
  /** The node's current beacon, which each new run record references by its hash. */
  beacon: { hash: string; sealed: Uint8Array };
}

export class AllocationChain {
  #log: RunLog = { segments: [], beacons: [], eventsUntilNs: {} };
  #lastSegment: Signed<ProofSegment> | undefined;
  /** For each stored run record, the hash of the beacon that it references. */
  #beaconHashes: readonly string[] = [];
  #unsignedUsageSpans: ProofSpan[] = [];
  #run: AllocationRun | undefined;
  /** The traffic that has been counted, and will be added to the next usage sample. */
  #pendingTraffic: Traffic | undefined;
  #trafficMarks: TrafficMarks = {};

  /**
   * Throws if the stored run records are not a valid log of this node, because nothing can be appended to them. `write`
   * must return only when the data is on disk. The sidecar has asked Nomad for its allocations since `watchedSinceMs`.
   */
  constructor(
    private readonly sampleMs: number,
    stored: RunLog | null,
    trust: { isOwnKey: (hex: string) => boolean },
    private readonly write: (stored: RunLog) => void,
    private readonly watchedSinceMs = Infinity,
  ) {
    if (stored === null) return;
    const opened = stored.segments.map((sealed) => verifyOwnRecord(RUN_LOGS, sealed, trust));
    const verdict = checkChain(opened);
    if (!verdict.ok) throw new Error(`segment ${verdict.position} of ${opened.length}: ${verdict.detail}`);
    [this.#log, this.#lastSegment] = [stored, opened.at(-1)];
    this.#beaconHashes = opened.map(({ record }) => record.beaconHash);
    // The traffic between the last stored segment and now was not counted, or was lost with the unsigned samples.
    this.#trafficMarks = joinTrafficMarks(this.#lastSegment?.record, { partial: true });
  }

  get ended(): boolean {
    return (this.#lastSegment?.record.ended ?? "") !== "";
  }
  get newest(): Signed<ProofSegment> | undefined {
    return this.#lastSegment;
  }

  get hasDecision(): boolean {
    return this.#log.decision !== undefined;
  }

  /** Attaches the signed placement decision, which is written to disk with the next run record. */
  setDecision(sealed: Uint8Array): void {
    this.#log = { ...this.#log, decision: sealed };
  }

  /** Marks the traffic in all later run records. */
  markTraffic(marks: TrafficMarks): void {
    this.#trafficMarks = joinTrafficMarks(this.#trafficMarks, marks);
  }

  /**
   * Adds one usage sample, and signs a run record if one is due. Throws what `write` throws. `usage` is undefined if
   * Nomad reports none. `traffic` covers the time since the last sample, and is undefined if traffic is not counted.
   */
  addSample(
    run: AllocationRun,
    usage: AllocationUsage | undefined,
    nowMs: number,
    signing: SignerWithBeacon,
    traffic?: Traffic,
  ): void {
    if (this.ended) return;
    this.#pendingTraffic = addTraffic(this.#pendingTraffic, traffic);
    const watched = this.#run !== undefined || (this.#endMs ?? firstTaskStartMs(run)) >= this.watchedSinceMs;
    this.#run = run;
    const ended = TERMINAL_STATUSES.has(run.clientStatus);
    if (ended) this.#addUsageSpan(run, this.#lastSpanEndMs(run, nowMs), {}, watched);
    else if (run.clientStatus === "running" && usage !== undefined) this.#addUsageSpan(run, nowMs, usage, watched);
    const hasNewEvents = this.#newEvents(run).length > 0;
    if (
      this.#lastSegment === undefined ||
      hasNewEvents ||
      ended ||
      this.#unsignedUsageSpans.length >= SAMPLES_PER_SEGMENT
    )
      this.#signSegments(run, nowMs, signing);
  }

  /**
   * Signs the usage samples that are not in a run record yet. The traffic since the last one gets a span of 1 ms, because
   * the allocation may have ended meanwhile.
   */
  flush(nowMs: number, signing: SignerWithBeacon, traffic?: Traffic): void {
    const run = this.#run;
    if (run === undefined || this.ended) return;
    this.#pendingTraffic = addTraffic(this.#pendingTraffic, traffic);
    const { bytesIn = 0, bytesOut = 0 } = this.#pendingTraffic ?? {};
    if (bytesIn + bytesOut > 0) this.#addUsageSpan(run, (this.#endMs ?? firstTaskStartMs(run)) + 1, {}, true);
    if (this.#unsignedUsageSpans.length > 0) this.#signSegments(run, nowMs, signing);
  }

  get #endMs(): number | undefined {
    return (
      this.#unsignedUsageSpans.at(-1)?.endMs ??
      (this.#lastSegment === undefined ? undefined : segmentEndMs(this.#lastSegment.record))
    );
  }

  /** Nomad can report an end that is before the last sample. Traffic that is still pending then gets a span of 1 ms. */
  #lastSpanEndMs(run: AllocationRun, nowMs: number): number {
    const finishedAtMs = run.tasks.flatMap(({ finishedAtMs: at }) => at ?? []);
    const endMs = finishedAtMs.length > 0 ? Math.max(...finishedAtMs) : nowMs;
    return this.#pendingTraffic === undefined ? endMs : Math.max(endMs, (this.#endMs ?? firstTaskStartMs(run)) + 1);
  }

  #addUsageSpan(run: AllocationRun, untilMs: number, usage: AllocationUsage, watched: boolean): void {
    const fromMs = this.#endMs ?? firstTaskStartMs(run);
    if (untilMs <= fromMs) return; // the clock went back, or the allocation ended before the last sample
    const late = untilMs - fromMs > GAP_THRESHOLD_INTERVALS * this.sampleMs;
    const traffic = this.#pendingTraffic;
    this.#pendingTraffic = undefined;
    this.#unsignedUsageSpans.push({
      endMs: untilMs,
      ...(late ? { gap: watched ? GAP_NO_ANSWER : GAP_NOT_WATCHED } : usage),
      ...(traffic && { traffic: { ...traffic, meteredMs: Math.min(traffic.meteredMs, untilMs - fromMs) } }),
    });
  }

  #signSegments(run: AllocationRun, nowMs: number, signing: SignerWithBeacon): void {
    const { node, datacenter, epoch, beacon } = signing;
    const { clientStatus, tasks, ...subject } = run;
    const ended = TERMINAL_STATUSES.has(clientStatus) ? clientStatus : "";
    const restarts = tasks.reduce((sum, task) => Math.min(MAX_U32, sum + task.restarts), 0);
    const parts = batchEvents(this.#newEvents(run));
    let last = this.#lastSegment;
    const added = parts.map((events, i) => {
      const before = last?.record;
      const segment = buildNextSegment(
        {
          ...subject,
          node: before?.node ?? node,
          datacenter: before?.datacenter ?? datacenter,
          jobHash: before?.jobVersion === subject.jobVersion ? before.jobHash : subject.jobHash,
        },
        last,
        firstTaskStartMs(run),
        {
          epoch,
          ...this.#trafficMarks,
          issuedAtMs: nowMs,
          beaconHash: beacon.hash,
          ended: i === parts.length - 1 ? ended : "",
          spans: i === 0 ? this.#unsignedUsageSpans : [],
          events,
          restarts: Math.max(before?.totals.restarts ?? 0, restarts),
        },
        MAX_STORED_SEGMENTS,
      );
      last = signAndVerify(RUN_LOGS, segment, signing);
      return last;
    });
    const signed = added.at(-1) as Signed<ProofSegment>;
    const storedCount = signed.record.index + 1 - signed.record.keptFrom;
    const beaconHashes = [...this.#beaconHashes, ...added.map(() => beacon.hash)].slice(-storedCount);
    const beacons = new Map([
      ...this.#log.beacons.map((sealed) => [hash("sha256", sealed), sealed] as const),
      [beacon.hash, beacon.sealed] as const,
    ]);
    const log: RunLog = {
      ...this.#log,
      segments: [...this.#log.segments, ...added.map(({ sealed }) => sealed)].slice(-storedCount),
      beacons: [...new Set(beaconHashes)].flatMap((one) => beacons.get(one) ?? []),
      eventsUntilNs: this.#latestEventTimesNs(run),
    };
    this.write(log);
    this.#log = log;
    [this.#lastSegment, this.#unsignedUsageSpans, this.#beaconHashes] = [signed, [], beaconHashes];
  }

  #newEvents(run: AllocationRun): ProofEvent[] {
    return run.tasks
      .flatMap(({ name, events }) =>
        events
          .filter(({ atNs }) => atNs > this.#lastRecordedEventNs(name))
          .map(({ atNs, ...event }) => ({ task: name, atMs: Math.floor(atNs / 1e6), ...event })),
      )
      .sort((a, b) => a.atMs - b.atMs);
  }

  /** Uses hasOwn because a task can be named like an inherited property, such as `constructor`. */
  #lastRecordedEventNs(task: string): number {
    return (Object.hasOwn(this.#log.eventsUntilNs, task) ? this.#log.eventsUntilNs[task] : undefined) ?? 0;
  }

  #latestEventTimesNs(run: AllocationRun): Record<string, number> {
    const latest = run.tasks.map(
      ({ name, events }) =>
        [name, Math.max(this.#lastRecordedEventNs(name), ...events.map(({ atNs }) => atNs))] as const,
    );
    return { ...this.#log.eventsUntilNs, ...Object.fromEntries(latest) };
  }
}

/**
 * Splits the task events into batches that each fit into one run record. Returns at least one batch, which can be
 * empty.
 */
function batchEvents(events: readonly ProofEvent[]): ProofEvent[][] {
  const parts: ProofEvent[][] = [];
  let part: ProofEvent[] = [];
  let sizeBytes = 0;
  for (const event of events) {
    const eventBytes = EVENT_OVERHEAD_BYTES + Buffer.byteLength(event.task + event.type);
    if (sizeBytes + eventBytes > MAX_EVENT_BYTES_PER_SEGMENT) {
      parts.push(part);
      part = [];
      sizeBytes = 0;
    }
    part.push(event);
    sizeBytes += eventBytes;
  }
  return [...parts, part];
}

/** Returns the earliest task start that Nomad still reports, in Unix milliseconds. */
function firstTaskStartMs({ tasks }: AllocationRun): number {
  const starts = tasks.flatMap(({ events }) => events).filter(({ type }) => type === "Started");
  return Math.min(
    ...tasks.flatMap(({ startedAtMs }) => startedAtMs ?? []),
    ...starts.map(({ atNs }) => Math.floor(atNs / 1e6)),
  );
}
