/**
 * Simulates the members of a federation for network-heartbeats.ts. Each has its own key, connection and Heartbeat
 * stream. All statements of a measured span are signed before it begins, over a fresh nonce from the server that is
 * valid for a minute. During the span, the client only writes bytes and counts responses.
 */
import { generateKeyPairSync, type KeyObject } from "node:crypto";
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { Client, type ClientDuplexStream, credentials, Metadata, type ServiceError } from "@grpc/grpc-js";
import type { AllowedNode } from "../src/beacon/trust/allow-list.js";
import { ATTESTATION } from "../src/beacon/trust/attestation.js";
import { BEACON, signRecord } from "../src/beacon/records/envelope.js";
import { ibrl } from "../src/proto/messages.js";
import { BeaconNetworkDefinition } from "../src/api/messages/service-definition.js";
import { beacon } from "../test/harness/records.js";

const { NetworkAnswer, NetworkStatement } = ibrl.v1;
const NODE_ID = "5f3c2d1e-0a9b-4c8d-8e7f-112233445566";
const STATE_HASH = "22".repeat(32);
const NONCE_REQUEST = Buffer.alloc(0);
/** A span waits this long for outstanding responses. They count for the latency, but not for the throughput. */
const DRAIN_TIMEOUT_MS = 10_000;
const SIGNING_BATCH_SIZE = 64;

export interface Span<T> {
  /** This is the time between the samples `before` and `after`. */
  elapsedS: number;
  offered: number;
  answered: number;
  /** A latency runs from the write of a statement to its response or, if none came, to the end of the wait. */
  latenciesMs: readonly number[];
  before: T;
  after: T;
  /** This is the CPU time for signing one statement, which is spent before the span. */
  sealUs: number;
}

interface Member {
  node: string;
  identity: { publicKey: Uint8Array; privateKey: KeyObject };
  sequence: number;
  client?: Client;
  stream?: ClientDuplexStream<Buffer, Buffer>;
  lastResponse: Buffer;
  /** The queue has the send time of each statement that still awaits its response. */
  pendingSentAtMs: number[];
}

interface Statement {
  member: Member;
  bytes: Buffer;
}

export class Members {
  readonly #members: readonly Member[];
  readonly #ended: string[] = [];
  #onResponse: (sentAtMs: number, nowMs: number) => void = () => {};

  constructor(
    count: number,
    private readonly datacenter: string,
  ) {
    this.#members = Array.from({ length: count }, (_, i) => {
      const { publicKey, privateKey } = generateKeyPairSync("ed25519");
      const bytes = publicKey.export({ format: "der", type: "spki" }).subarray(-32);
      return {
        node: `provider-fra1-rack07-${String(i).padStart(5, "0")}`,
        identity: { publicKey: bytes, privateKey },
        sequence: 0,
        lastResponse: NONCE_REQUEST,
        pendingSentAtMs: [],
      };
    });
  }

  get allowed(): AllowedNode[] {
    return this.#members.map(({ node, identity }) => ({
      node,
      publicKey: Buffer.from(identity.publicKey).toString("hex"),
    }));
  }

  /** Returns the reason for each stream that the server has ended since the last `open`. */
  get ended(): readonly string[] {
    return this.#ended;
  }

  /**
   * Opens a stream for each member that has none, and resolves when each has a nonce. It opens at most `perS` streams a
   * second, because the server limits the rate of each client.
   */
  async open(address: string, perS: number, signal: AbortSignal): Promise<void> {
    const { path } = BeaconNetworkDefinition.Heartbeat;
    const asIs = (bytes: Buffer) => bytes;
    this.#ended.length = 0;
    for (const [i, member] of this.#members.filter(({ stream }) => stream === undefined).entries()) {
      const client = new Client(address, credentials.createInsecure(), {
        "grpc.use_local_subchannel_pool": 1,
        "grpc.enable_http_proxy": 0,
        "grpc.enable_retries": 0,
      });
      const stream = client.makeBidiStreamRequest(path, asIs, asIs, new Metadata());
      stream.on("data", (answer: Buffer) => {
        member.lastResponse = answer;
        const sentAtMs = member.pendingSentAtMs.shift();
        if (sentAtMs !== undefined) this.#onResponse(sentAtMs, performance.now());
      });
      stream.on("error", (error: ServiceError) => {
        if (member.stream !== stream) return;
        this.#ended.push(`${member.node}: ${error.details}`);
        close(member);
      });
      Object.assign(member, { client, stream });
      send(member, NONCE_REQUEST);
      if (i % 10 === 9) await sleep((10 / perS) * 1_000, undefined, { signal });
    }
    await this.#waitForResponses(signal);
  }

  close(): void {
    for (const member of this.#members) close(member);
  }

  /** Sends `perS` statements a second, evenly paced and round-robin over the members. The first second is a warm-up. */
  async runSpan<T>(perS: number, seconds: number, sample: () => T, signal: AbortSignal): Promise<Span<T>> {
    for (const member of this.#members) send(member, NONCE_REQUEST);
    await this.#waitForResponses(signal);
    const cpu = process.cpuUsage();
    const statements = await this.#seal(perS * (seconds + 1));
    const { user, system } = process.cpuUsage(cpu);
    let answered = 0;
    let offered = 0;
    let startMs = Number.POSITIVE_INFINITY;
    let endMs = Number.POSITIVE_INFINITY;
    const latenciesMs: number[] = [];
    this.#onResponse = (sentAtMs, nowMs) => {
      if (nowMs >= startMs && nowMs < endMs) answered += 1;
      if (sentAtMs >= startMs && sentAtMs < endMs) latenciesMs.push(nowMs - sentAtMs);
    };
    const beganAtMs = performance.now();
    let before: T | undefined;
    for (let written = 0; written < statements.length; await sleep(1, undefined, { signal })) {
      const elapsedMs = performance.now() - beganAtMs;
      if (before === undefined && elapsedMs >= 1_000) [before, startMs] = [sample(), performance.now()];
      for (const due = Math.min(statements.length, (elapsedMs / 1_000) * perS); written < due; written++) {
        const { member, bytes } = statements[written] as Statement;
        send(member, bytes);
        if (before !== undefined) offered += 1;
      }
    }
    const after = sample();
    endMs = performance.now();
    await this.#waitForResponses(signal);
    this.#onResponse = () => {};
    const nowMs = performance.now();
    const late = this.#members
      .flatMap(({ pendingSentAtMs }) => pendingSentAtMs)
      .filter((sentAtMs) => sentAtMs >= startMs && sentAtMs < endMs);
    latenciesMs.push(...late.map((sentAtMs) => nowMs - sentAtMs));
    return {
      elapsedS: (endMs - startMs) / 1_000,
      offered,
      answered,
      latenciesMs,
      before: before as T,
      after,
      sealUs: (user + system) / statements.length,
    };
  }

  async #waitForResponses(signal: AbortSignal): Promise<void> {
    const untilMs = performance.now() + DRAIN_TIMEOUT_MS;
    while (performance.now() < untilMs && this.#members.some(({ pendingSentAtMs }) => pendingSentAtMs.length > 0))
      await sleep(20, undefined, { signal });
  }

  async #seal(count: number): Promise<Statement[]> {
    const statements: Statement[] = [];
    for (let i = 0; i < count; i++) {
      if (i % SIGNING_BATCH_SIZE === 0) await nextTurn(); // Yielding lets the connections reply to pings.
      const member = this.#members[i % this.#members.length] as Member;
      statements.push({ member, bytes: this.#statement(member) });
    }
    return statements;
  }

  #statement(member: Member): Buffer {
    const { node, identity } = member;
    const header = {
      node,
      datacenter: this.datacenter,
      epoch: 1,
      sequence: (member.sequence += 1),
      issuedAtMs: Date.now(),
    };
    const nonce = Buffer.from(NetworkAnswer.decode(member.lastResponse).nonce ?? []).toString("hex");
    const attestation = {
      ...header,
      validityMs: 60_000,
      nodeId: NODE_ID,
      type: "STATE_HASH" as const,
      nonce,
      stateHash: STATE_HASH,
    };
    return Buffer.from(
      NetworkStatement.encode({
        sealed_beacon: signRecord(BEACON, beacon(header), identity),
        sealed_attestation: signRecord(ATTESTATION, attestation, identity),
      }).finish(),
    );
  }
}

function send({ stream, pendingSentAtMs }: Member, statement: Buffer): void {
  if (stream === undefined) return;
  pendingSentAtMs.push(performance.now());
  stream.write(statement);
}

/** Closes the member's stream and forgets its outstanding statements. */
function close(member: Member): void {
  const { stream, client } = member;
  delete member.stream;
  member.pendingSentAtMs = [];
  stream?.cancel();
  client?.close();
}
