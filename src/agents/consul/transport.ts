/**
 * Calls to Consul. The `consul` package makes each request: it knows Consul's paths, parameters and fields. http.ts
 * sends it, because the package reads answers of any size, and its methods use them before we can check them. The token
 * is read again if Consul refuses it.
 */
import { setTimeout as sleep } from "node:timers/promises";
import Consul from "consul";
import { AgentHttp, type HttpAnswer } from "../http.js";
import { entries, type OnSkipped, parse, ShapeError, type Skipped } from "../json.js";
import { type BlockingOptions, ConsulError, type Read } from "./api.js";
import type { ConsulSettings } from "./settings.js";
import { TokenSource } from "./token.js";

/** Shorter than any answer worth waiting for; a Consul without a leader holds a call for some 7 s. */
const DEFAULT_TIMEOUT_MS = 10_000;
/** Consul's own default is five minutes, too long to hold a deadline open. */
const DEFAULT_WAIT_MS = 60_000;
/** One value (at most 512 KiB, some 700 KiB in base64), one agent, one ring of events. */
const SMALL_ANSWER_BYTES = 2 * 1024 * 1024;
/** A list over the whole cluster: thousands of nodes. */
export const LIST_ANSWER_BYTES = 32 * 1024 * 1024;

/** The longest pause before the first retry after a rate limit. It doubles with each retry. */
const RETRY_MS = 500;
const RETRIES = 3;

/** These are answered by the local agent, and no server. All others are of a datacenter, which by default is the agent's. */
const OF_THE_AGENT = /^\/v1\/(agent\/|event\/list)/;

/** What the package's methods give to `_request` of their base class, papi. */
interface Request {
  method: string;
  /** With the names of `params` in braces. */
  path: string;
  params?: Record<string, string>;
  query?: Record<string, string>;
  body?: unknown;
}

/** Its methods resolve with the request instead of sending it. */
class Requests extends Consul {
  async _request(request: Request): Promise<Request> {
    return request;
  }
}

export interface CallSpec<T> {
  operation: string;
  /** The ACL rule that the call needs. */
  needs: string;
  /** Of a method of `requests`, or written here if the package has none. */
  request: Promise<unknown> | Request;
  /** Beside that of the request. */
  query?: Record<string, string>;
  maxBytes?: number;
  /** A 404 is an answer: nothing is there as of its index. */
  mayBeAbsent?: true;
  decode: (answer: ConsulAnswer) => T;
}

export interface ConnectOptions {
  onSkipped?: OnSkipped;
  /** Repeats a call that Consul's rate limit refused. For commands: the sidecar's loops have their own backoff. */
  retriesRateLimit?: boolean;
}

export class Transport {
  readonly requests = new Requests();
  readonly #http: AgentHttp;
  readonly #tokens: TokenSource;

  /** Reads the certificate files, so it can throw SettingsError. */
  constructor(
    private readonly settings: ConsulSettings,
    private readonly options: ConnectOptions,
  ) {
    const { address, tls, token, tokenFile, basicAuth } = settings;
    this.#http = new AgentHttp({ agent: "Consul", ErrorType: ConsulError, address, tls, basicAuth });
    this.#tokens = new TokenSource(token, tokenFile);
  }

  get address(): string {
    return this.#http.address;
  }

  close(): void {
    this.#http.close();
  }

  /** Rejects with ConsulError. */
  async call<T>(spec: CallSpec<T>, options: BlockingOptions = {}): Promise<T> {
    for (let retry = 0; ; retry += 1) {
      try {
        return await this.#callOnce(spec, options);
      } catch (error) {
        // Consul refuses such a call before it acts, so a write can be repeated too.
        const isLimited = error instanceof ConsulError && error.code === "rate-limited";
        if (!isLimited || this.options.retriesRateLimit !== true || retry === RETRIES) throw error;
      }
      // After an abort, the next call rejects at once.
      await sleep(RETRY_MS * 2 ** retry * (1 - Math.random() / 2), null, { signal: options.signal }).catch(() => {});
    }
  }

  async #callOnce<T>(
    { operation, request, query, maxBytes = SMALL_ANSWER_BYTES, decode, ...spec }: CallSpec<T>,
    options: BlockingOptions,
  ): Promise<T> {
    const { signal, timeoutMs = DEFAULT_TIMEOUT_MS, datacenter = this.settings.datacenter } = options;
    const startedMs = performance.now();
    const asked = await sendable(operation, request);
    const { query: reading, heldMs } = readSpec(options);
    const dc = datacenter === null || OF_THE_AGENT.test(asked.path) ? {} : { dc: datacenter };
    const send = (token: string | null, spentMs = 0) =>
      this.#http.call(
        {
          ...spec,
          ...asked,
          query: { ...asked.query, ...dc, ...reading, ...query },
          operation,
          token,
          maxBytes,
          signal,
          timeoutMs: Math.max(1, timeoutMs + heldMs - spentMs),
        },
        (answer) => decode(new ConsulAnswer(answer, (skipped) => this.options.onSkipped?.(operation, skipped))),
      );
    const token = await this.#token(operation);
    try {
      return await send(token);
    } catch (error) {
      if (!(error instanceof ConsulError) || error.code !== "permission") throw error;
      if (!(await this.#tokens.changedSince(token).catch(() => false))) throw error;
      return send(await this.#token(operation), performance.now() - startedMs);
    }
  }

  async #token(operation: string): Promise<string | null> {
    try {
      return await this.#tokens.current();
    } catch (error) {
      throw new ConsulError("permission", operation, `${operation}: ${(error as Error).message}`, {
        address: this.address,
      });
    }
  }
}

/** Consistency and blocking. `heldMs`: how long Consul may hold the answer back on purpose. */
function readSpec({ consistency, index, waitMs = DEFAULT_WAIT_MS }: BlockingOptions): {
  query: Record<string, string>;
  heldMs: number;
} {
  const query = consistency === "stale" || consistency === "consistent" ? { [consistency]: "1" } : {};
  if (index === undefined) return { query, heldMs: 0 };
  // Consul adds up to a sixteenth at random (agent/blockingquery).
  return { query: { ...query, index, wait: `${Math.max(1, Math.round(waitMs))}ms` }, heldMs: waitMs + waitMs / 16 };
}

/** Rejects with ConsulError if the package does not accept the arguments, or a name cannot be in a path. */
async function sendable(operation: string, request: CallSpec<unknown>["request"]) {
  try {
    const { method, path, params = {}, query = {}, body } = (await request) as Request;
    const isRaw = body === undefined || typeof body === "string" || body instanceof Uint8Array;
    return {
      method,
      path: `/v1${path.replace(/\{(\w+)\}/g, (_, name: string) => segment(params[name]))}`,
      query,
      ...(body !== undefined && { body: isRaw ? body : JSON.stringify(body) }),
    };
  } catch (cause) {
    throw new ConsulError(
      "rejected",
      operation,
      `${operation}: cannot be asked: ${(cause as Error).message}`,
      {},
      { cause },
    );
  }
}

/**
 * A name is one percent-encoded segment, `/` included: Consul decodes it, and its router would redirect `a//b`, `.` and
 * `..` if they were left as they are (tried on 1.20.6).
 */
function segment(name = ""): string {
  if (name === "") throw new Error("a name is empty");
  return /^\.{1,2}$/.test(name) ? name.replaceAll(".", "%2E") : encodeURIComponent(name);
}

export class ConsulAnswer {
  readonly status: number;
  readonly text: string;

  constructor(
    private readonly answer: HttpAnswer,
    private readonly onSkipped: (skipped: Skipped) => void,
  ) {
    this.status = answer.status;
    this.text = answer.text;
  }

  /** Throws ShapeError. */
  json(text = this.text): unknown {
    return parse({ headers: this.answer.headers, text });
  }

  /** Leaves out and reports an entry that has the wrong shape. Throws ShapeError if all have. */
  list<T>(decode: (entry: unknown) => T, raw = this.json()): T[] {
    return entries(raw, "the answer", decode, this.onSkipped);
  }

  /**
   * With how fresh the answer is. The index stays text: a JSON number, or the package's own parsing, would round what
   * is above
   * 2^53. `agentLocal`: no server was asked, so the answer says nothing about a leader.
   */
  read<T>(value: T, agentLocal = false): Read<T> {
    const {
      "x-consul-index": index,
      "x-consul-lastcontact": lastContact,
      "x-consul-knownleader": knownLeader,
    } = this.answer.headers;
    if (typeof index !== "string" || !/^\d{1,20}$/.test(index)) throw new ShapeError("no X-Consul-Index");
    return {
      value,
      index,
      lastContactMs: typeof lastContact === "string" && /^\d{1,15}$/.test(lastContact) ? Number(lastContact) : null,
      knownLeader: agentLocal || knownLeader === "true",
      ...(this.isFiltered && { filteredByAcl: true }),
    };
  }

  /** Consul left out what the token may not read. */
  get isFiltered(): boolean {
    return this.#says("results-filtered-by-acls", "true");
  }

  /** The same of a list that is never empty: without a token, Consul does not say that it left something out. */
  get isWithheld(): boolean {
    return /^\s*(\[\s*\]|null)\s*$/.test(this.text) && this.#says("default-acl-policy", "deny");
  }

  #says(header: string, value: string): boolean {
    return this.answer.headers[`x-consul-${header}`] === value;
  }
}
