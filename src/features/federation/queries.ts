/**
 * Serves a federation server's two queries: ranking its members by a policy, and verifying a file of run records. Both
 * trust the keys on the member clusters' allow-lists. The server signs the ranking as a decision, which anyone can
 * replay.
 */
import { once } from "node:events";
import { Worker } from "node:worker_threads";
import { status } from "@grpc/grpc-js";
import pLimit from "p-limit";
import type { BeaconNetworkDefinition } from "../../api/messages/service-definition.js";
import { CallError, type Handlers } from "../../api/server/calls.js";
import { registryHash } from "../../beacon/trust/node-view.js";
import type { Clock } from "../../runtime/clock.js";
import type { RankResponse, RankRequest, VerifyFileResponse, VerifyFileRequest } from "./query-worker.js";
import type { FederationRefusal, MemberStore } from "./member-store.js";
import type { KeyPair } from "./record.js";

const WASM_MAGIC = Buffer.from("\0asm");
/** The limit is above the size of the largest valid policy file. */
const MAX_POLICY_BYTES = 64 * 1024;
/** An allocation's run log has at most 96 signed records of a few hundred bytes each, which fits well within this. */
const MAX_RUN_RECORD_FILE_BYTES = 512 * 1024;
/** Each worker thread takes this many queries at once, including the one that it is working on. */
const MAX_PENDING_QUERIES = 16;

export interface QueryCallsDeps {
  memberStore: Pick<MemberStore, "views" | "admittedKeys">;
  identity: KeyPair;
  clock: Pick<Clock, "nowMs">;
  onRefused: (reason: FederationRefusal) => void;
}

export function queryCalls({
  memberStore,
  identity,
  clock,
  onRefused,
}: QueryCallsDeps): Pick<Handlers<typeof BeaconNetworkDefinition>, "QueryPolicy" | "VerifyProof"> {
  const policies = new QueryWorkerThread<RankRequest, RankResponse>("policies are being applied");
  const proofs = new QueryWorkerThread<VerifyFileRequest, VerifyFileResponse>("run records are being verified");
  // The members' keys are on an allow-list, so the server itself treats them as pinned.
  const views = () => memberStore.views("pinned");
  return {
    QueryPolicy: async ({ policy: sent }) => {
      const policy = sent ?? new Uint8Array();
      if (policy.length > MAX_POLICY_BYTES)
        throw new CallError(`the policy has ${policy.length} bytes; at most ${MAX_POLICY_BYTES}`);
      if (WASM_MAGIC.equals(policy.subarray(0, WASM_MAGIC.length)))
        throw new CallError("a federation does not run policy modules: send a policy file");
      const response = await policies.query(() => ({ policy, nodes: views(), identity, nowMs: clock.nowMs() }));
      if ("problems" in response) throw new CallError(`not a valid policy: ${response.problems}`);
      return response;
    },
    VerifyProof: async ({ file: sent }) => {
      const file = sent ?? new Uint8Array();
      if (file.length > MAX_RUN_RECORD_FILE_BYTES) {
        onRefused("oversized");
        throw new CallError(`oversized: ${file.length} bytes; at most ${MAX_RUN_RECORD_FILE_BYTES}`);
      }
      const response = await proofs.query(() => ({ file, trusted: memberStore.admittedKeys }));
      return { ...response, beacon_registry_hash: registryHash(views()) };
    },
  };
}

/**
 * Runs queries one at a time in a worker thread. The thread starts with the first query, and again if it has exited.
 */
class QueryWorkerThread<Q, A> {
  #thread: { worker: Worker; ended: AbortSignal } | undefined;
  readonly #mutex = pLimit(1);
  #pendingQueryCount = 0;

  constructor(private readonly work: string) {}

  /**
   * Calls `makeRequest` only when the worker is free, because a request's node list can take megabytes. Rejects with
   * CallError if the queue is full, and also rejects if the worker exits before it responds.
   */
  async query(makeRequest: () => Q): Promise<A> {
    if (this.#pendingQueryCount >= MAX_PENDING_QUERIES)
      throw new CallError(`too many ${this.work}: try again in a second`, status.RESOURCE_EXHAUSTED);
    this.#pendingQueryCount += 1;
    try {
      return await this.#mutex(() => this.#sendToWorker(makeRequest()));
    } finally {
      this.#pendingQueryCount -= 1;
    }
  }

  async #sendToWorker(request: Q): Promise<A> {
    const { worker, ended } = (this.#thread ??= this.#startWorker());
    worker.ref(); // the worker keeps the process alive only while a response is pending
    worker.postMessage(request);
    try {
      const [response] = (await once(worker, "message", { signal: ended })) as [A];
      return response;
    } finally {
      worker.unref();
    }
  }

  #startWorker(): { worker: Worker; ended: AbortSignal } {
    // Most of this work's objects are short-lived. V8's default young generation would hold 13 MB more garbage.
    const worker = new Worker(new URL("./query-worker.js", import.meta.url), {
      resourceLimits: { maxYoungGenerationSizeMb: 4 },
    });
    const ending = new AbortController();
    // "error" fires before "exit" and rejects the pending query. The next query must start a new thread.
    worker.on("error", () => (this.#thread = undefined));
    worker.once("exit", () => {
      if (this.#thread?.worker === worker) this.#thread = undefined;
      ending.abort();
    });
    return { worker, ended: ending.signal };
  }
}
