/** Reads from the page's server. Every request has a time limit, and all data comes with its age and its problem. */
import { signal } from "@preact/signals";
import { useEffect, useMemo } from "preact/hooks";
import { formatDuration } from "../base/text/time-text.js";
import { nowMs } from "./state.js";

export interface ReadStatus {
  /** The time of the last successful read. Absent if there was none. */
  atMs?: number | undefined;
  /** Why the data is old or missing. */
  problem?: string | undefined;
  /** True if the server withholds the data. `problem` then says how to get it. */
  isRefused?: boolean;
}

export const NO_ANSWER = "The server of this page does not answer.";

const TIMEOUT_MS = 30_000;
/** Data is marked as old once its update has taken this long. */
const OVERDUE_MS = 10_000;
const RETRY_INTERVAL_MS = 10_000;
const HIDDEN_CHECK_INTERVAL_MS = 1_000;
/** Only a restart of the sidecar adds a missing path, or serves a refused one. */
const SETTLED_INTERVAL_MS = 600_000;

class RequestError extends Error {
  constructor(
    message: string,
    readonly status?: number,
  ) {
    super(message);
  }
}

/** Sends a GET, or a POST if there is a body. Rejects with a message for the user. */
export async function fetchJson<T>(
  path: string,
  { body, timeoutMs = TIMEOUT_MS }: { body?: string; timeoutMs?: number } = {},
): Promise<T> {
  // AbortSignal.timeout() would keep each finished request in memory until its time is up.
  const timeout = new AbortController();
  const timer = setTimeout(() => timeout.abort(), timeoutMs);
  let response: Response | undefined;
  let json: T & { error?: string };
  try {
    response = await fetch(path, { signal: timeout.signal, ...(body !== undefined && { method: "POST", body }) });
    json = (await response.json()) as typeof json;
  } catch {
    if (timeout.signal.aborted)
      throw new RequestError(`The server did not answer within ${formatDuration(timeoutMs)}.`);
    throw new RequestError(response?.ok === false ? `The request failed with status ${response.status}.` : NO_ANSWER);
  } finally {
    clearTimeout(timer);
  }
  if (!response.ok) throw new RequestError(json.error ?? response.statusText, response.status);
  return json;
}

/** Data of the server that the page keeps up to date. */
export class Resource<T> {
  readonly data = signal<T | undefined>(undefined);
  readonly status = signal<ReadStatus>({});

  /** `absent` stands for the data if the server lacks the path, because its feature is off. */
  constructor(private readonly absent?: T) {}

  /**
   * Reads now, and again at the interval or after a failure. It pauses while the browser's tab is hidden, because a
   * request can make the server ask Consul or Nomad. Returns the function that stops it.
   */
  poll(read: () => Promise<T>, intervalMs = Infinity): () => void {
    let isStopped = false;
    let timer: ReturnType<typeof setTimeout> | undefined;
    const next = async (): Promise<void> => {
      let delayMs = HIDDEN_CHECK_INTERVAL_MS;
      if (!document.hidden) {
        timer = setTimeout(() => this.#markOverdue(), OVERDUE_MS);
        const [result] = await Promise.allSettled([read()]);
        if (isStopped) return;
        clearTimeout(timer);
        if (result.status === "fulfilled") this.#accept(result.value);
        delayMs = result.status === "fulfilled" ? intervalMs : this.#fail(result.reason as RequestError);
      }
      if (delayMs < Infinity) timer = setTimeout(() => void next(), delayMs);
    };
    void next();
    return () => {
      isStopped = true;
      clearTimeout(timer);
    };
  }

  #accept(data: T): void {
    // An unchanged response renders nothing again.
    if (JSON.stringify(data) !== JSON.stringify(this.data.peek())) this.data.value = data;
    this.status.value = { atMs: nowMs.peek() };
  }

  #markOverdue(): void {
    const { atMs, problem = "The server is slow to answer." } = this.status.peek();
    if (atMs !== undefined) this.status.value = { atMs, problem };
  }

  /** Returns the time until the next attempt. */
  #fail({ message: problem, status }: RequestError): number {
    if (status === 404 && this.absent !== undefined) {
      this.#accept(this.absent);
      return SETTLED_INTERVAL_MS;
    }
    if (status === 401 || status === 403) {
      this.data.value = undefined;
      this.status.value = { problem, isRefused: true };
      return SETTLED_INTERVAL_MS;
    }
    this.status.value = { atMs: this.status.peek().atMs, problem };
    return RETRY_INTERVAL_MS;
  }
}

/** Polls while the component is mounted. With another `key` it starts anew, so that no data of the old key is shown. */
export function useResource<T>(key: unknown, read: () => Promise<T>, intervalMs?: number) {
  const resource = useMemo(() => new Resource<T>(), [key]);
  useEffect(() => resource.poll(read, intervalMs), [resource]);
  return { data: resource.data.value, status: resource.status.value };
}
