/** Reads the tail of a task's log, or streams the log until the workload ends. A slow reader causes backpressure. */
import { setTimeout as sleep } from "node:timers/promises";
import { Backoff, type BackoffLimits } from "../../runtime/limits/backoff.js";
import { childController } from "../../runtime/child-signal.js";
import { systemClock } from "../../runtime/clock.js";
import { watchBlocking, type BlockingQueryOptions } from "../../runtime/loops.js";
import { type JobAllocation, NomadError, type NomadJobs } from "../../agents/nomad/api.js";
import { PlacementError } from "../placement/placement-error.js";
import type { LogPart, LogQuery } from "./workloads.js";
import type { Deadline } from "./deadline.js";

/** A log that is not followed is read up to this size per stream, counted from its end. */
const MAX_TAIL_BYTES = 256 * 1024;
const FOLLOW_TAIL_BYTES = 8 * 1024;
/**
 * Nomad may still send the rest of a log after the workload has ended. The log counts as complete once nothing has
 * arrived for this long.
 */
const DRAIN_IDLE_TIMEOUT_MS = 1_000;
const DRAIN_POLL_INTERVAL_MS = 100;
/** A blocking query waits well below 60 s, because many proxies close a connection that is idle for that long. */
const BLOCKING_QUERY_WAIT_MS = 30_000;
const POLL_BACKOFF: BackoffLimits = { initialMs: 250, maxMs: 5_000 };
/** If Nomad closes a log because its task has ended, Nomad's servers report the task's end within this time. */
const END_REPORT_TIMEOUT_MS = 2_000;
const TERMINAL_STATUSES: ReadonlySet<string> = new Set(["complete", "failed", "lost"]);

export async function readLogs(
  nomad: Pick<NomadJobs, "logs">,
  allocation: JobAllocation,
  query: LogQuery,
  deadline: Deadline,
): Promise<LogPart[]> {
  const task = resolveTaskName(allocation, query.task);
  const parts: LogPart[] = [];
  for (const stream of requestedStreams(query)) {
    const chunks: Uint8Array[] = [];
    let sizeBytes = 0;
    const log = { allocationId: allocation.id, task, stream };
    for await (const chunk of await nomad.logs({ ...log, follow: false, lastBytes: MAX_TAIL_BYTES }, deadline)) {
      chunks.push(chunk);
      sizeBytes += chunk.length;
      if (sizeBytes >= MAX_TAIL_BYTES) break;
    }
    parts.push({ ...log, bytes: Buffer.concat(chunks) });
  }
  return parts;
}

export async function* followLogs(
  nomad: Pick<NomadJobs, "logs" | "jobAllocations">,
  allocation: JobAllocation,
  query: LogQuery,
  options: Pick<Deadline, "signal" | "token">,
): AsyncGenerator<LogPart> {
  const task = resolveTaskName(allocation, query.task);
  const done = childController(options.signal);
  const { signal } = done;
  const reader = { isBusy: false, lastMs: performance.now() };
  const end = waitForAllocationEnd(nomad, allocation, { ...options, signal });
  // Nomad keeps the stream open after the task has ended, so it is closed here once the whole log has been read.
  const drained = end
    .then(async ({ error }) => {
      while (
        error === undefined &&
        !signal.aborted &&
        (reader.isBusy || performance.now() - reader.lastMs < DRAIN_IDLE_TIMEOUT_MS)
      )
        await sleep(DRAIN_POLL_INTERVAL_MS);
    })
    .finally(() => done.abort());
  const lastBytes = query.whole === true ? undefined : FOLLOW_TAIL_BYTES;
  const logOf = (stream: LogPart["stream"]) => ({ allocationId: allocation.id, task, stream });
  const unread = new Set(requestedStreams(query));
  try {
    const sources = requestedStreams(query).map(async function* (stream): AsyncGenerator<LogPart> {
      const log = logOf(stream);
      for await (const bytes of await nomad.logs({ ...log, follow: true, lastBytes }, { ...options, signal }))
        yield { ...log, bytes };
      // Nomad also closes the stream after an error of its own, and a proxy can close it at any time.
      if ((await Promise.race([end, systemClock.sleep(END_REPORT_TIMEOUT_MS, signal)])) === undefined)
        throw new PlacementError(
          "unavailable",
          `Nomad closed the log of allocation ${allocation.id}, which is still running`,
        );
    });
    for await (const part of mergeStreams(sources)) {
      unread.delete(part.stream);
      reader.isBusy = true;
      yield part;
      reader.isBusy = false;
      reader.lastMs = performance.now();
    }
  } catch (error) {
    if (!signal.aborted || options.signal.aborted) throw error; // An abort by `done` is the normal end.
  } finally {
    done.abort();
    await drained;
  }
  const { error, hasLog } = await end;
  if (error !== undefined) throw error;
  // A stream that sent nothing is either empty, or Nomad was slow to start it. A read without `follow` tells which.
  for (const log of hasLog === true ? [...unread].map(logOf) : [])
    for await (const bytes of await nomad.logs({ ...log, follow: false, lastBytes }, options)) yield { ...log, bytes };
}

/**
 * Resolves when the allocation has ended or the signal aborts, and never rejects. `hasLog` is true if the client still
 * has the log. A failed poll is retried, unless Nomad would refuse it again: then `error` has the refusal.
 */
async function waitForAllocationEnd(
  nomad: Pick<NomadJobs, "jobAllocations">,
  { jobId, id }: JobAllocation,
  { signal, token }: Pick<Deadline, "signal" | "token">,
): Promise<{ hasLog?: boolean; error?: NomadError }> {
  const polling = childController(signal);
  let end: Awaited<ReturnType<typeof waitForAllocationEnd>> = {};
  const finish = (how: typeof end) => {
    end = how;
    polling.abort();
  };
  const read = (at: BlockingQueryOptions) =>
    nomad.jobAllocations(jobId, { ...at, waitMs: BLOCKING_QUERY_WAIT_MS, token });
  const onAllocations = ({ value }: { value: readonly JobAllocation[] }) => {
    const status = value.find((allocation) => allocation.id === id)?.clientStatus ?? "lost";
    if (TERMINAL_STATUSES.has(status)) finish({ hasLog: status !== "lost" });
  };
  const onPollResult = (error: unknown) => {
    if (error instanceof NomadError && !error.transient) finish({ error });
  };
  await watchBlocking(systemClock, () => 0, read, onAllocations, {
    onResult: onPollResult,
    backoff: new Backoff(Math.random, POLL_BACKOFF),
  })(polling.signal);
  polling.abort();
  return end;
}

function requestedStreams({ stream }: LogQuery): ("stdout" | "stderr")[] {
  return stream === undefined ? ["stdout", "stderr"] : [stream];
}

function resolveTaskName({ tasks, id }: JobAllocation, wanted: string | undefined): string {
  const names = [...tasks.keys()];
  const task = wanted === undefined ? names[0] : names.find((name) => name === wanted);
  if (task !== undefined) return task;
  throw new PlacementError(
    "not-found",
    names.length === 0
      ? `allocation ${id} has no task yet`
      : `allocation ${id} has no task ${wanted ?? ""}; it has ${names.join(", ")}`,
  );
}

/** Merges the sources in the order in which their items arrive. It buffers at most one item per source. */
export async function* mergeStreams<T>(sources: readonly AsyncGenerator<T>[]): AsyncGenerator<T> {
  const waiting = new Map<AsyncGenerator<T>, Promise<IteratorResult<T>>>();
  // With Promise.race(), the pending read of a quiet source would keep every item of the others in memory.
  const settled: { source: AsyncGenerator<T>; item: Promise<IteratorResult<T>> }[] = [];
  let wake: (() => void) | undefined;
  const readNext = (source: AsyncGenerator<T>): void => {
    const item = source.next();
    const onSettled = (): void => {
      settled.push({ source, item });
      wake?.();
    };
    waiting.set(source, item);
    item.then(onSettled, onSettled);
  };
  for (const source of sources) readNext(source);
  try {
    while (waiting.size > 0) {
      if (settled.length === 0) await new Promise<void>((resolve) => (wake = resolve));
      for (const { source, item } of settled.splice(0)) {
        const result = await item;
        if (result.done === true) waiting.delete(source);
        else {
          readNext(source);
          yield result.value;
        }
      }
    }
  } finally {
    // A source that still waits for an item ends when its signal aborts. Its result is not needed.
    for (const [source, item] of waiting) void item.catch(() => {}).then(() => source.return(undefined));
  }
}
