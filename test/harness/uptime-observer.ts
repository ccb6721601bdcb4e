/** Runs one node's real uptime observer in virtual time. A test sets what probes and Consul say about one subject. */
import type { Member } from "../../src/agents/consul/api.js";
import type { UptimeReport } from "../../src/beacon/records/record.js";
import type { RecordDigest } from "../../src/beacon/records/record-digest.js";
import type { ProbePeer } from "../../src/sidecar/probe/peers/known-peers.js";
import type { PeerReach } from "../../src/sidecar/probe/thread/reach-history.js";
import { UptimeLog } from "../../src/sidecar/probe/links/uptime-log.js";
import { UptimeObserver } from "../../src/sidecar/probe/links/uptime-observer.js";
import { keyOf } from "./links.js";
import { NOW_MS } from "./records.js";

export const SUBJECT = "node-1";
const DIGEST: RecordDigest = { keyId: "", contact: "", ports: "", draws: [] };
const REACH = { replies: { answeredAtMs: 1 }, silent: { silentSinceMs: 1 }, none: {} };
const HEALTHY = {
  key: keyOf(1),
  formerKeys: [] as string[],
  isKeyRead: true,
  tookNameAtMs: undefined as number | undefined,
  probe: "replies" as keyof typeof REACH,
  status: "alive" as Member["status"] | undefined,
  hasRecord: true,
  hasExpired: false,
  isServer: false,
  isSampled: true,
  isConsulUp: true,
  isObserverCutOff: false,
};
export type Situation = Partial<typeof HEALTHY>;
export const DEAD: Situation = { probe: "silent", status: "failed" };

export class SimulatedObserver {
  readonly log = new UptimeLog();
  elapsedMs = 0;
  clockOffsetMs = 0;
  #now = HEALTHY;
  readonly #peerRecords = {
    nodes: new Map([[SUBJECT, DIGEST]]),
    servers: [] as Member[],
    statusOf: () => this.#now.status,
    hasExpired: () => this.#now.hasExpired,
  };
  #observer!: UptimeObserver;

  constructor(
    private readonly intervalMs = 5_000,
    private readonly ticksPerListing = 3,
  ) {
    this.restart();
  }

  get nowMs(): number {
    return NOW_MS + this.elapsedMs + this.clockOffsetMs;
  }

  get report(): UptimeReport | undefined {
    return this.log.reports(this.nowMs)[0];
  }

  restart(): void {
    const peer = (key: string) => ({ key, name: key === "other" ? key : SUBJECT }) as ProbePeer;
    this.#observer = new UptimeObserver({
      log: this.log,
      clock: { nowMs: () => this.nowMs, monoMs: () => this.elapsedMs },
      intervalMs: this.intervalMs,
      peerRecords: this.#peerRecords,
      peers: {
        all: () => (this.#now.isKeyRead ? [peer(this.#now.key)] : []),
        get: peer,
        observes: () => this.#now.isSampled,
      },
      reach: () =>
        new Map<string, PeerReach>()
          .set(this.#now.key, REACH[this.#now.probe])
          .set("other", this.#now.isObserverCutOff ? REACH.silent : REACH.replies),
      formerKeysOf: () => this.#now.formerKeys,
      tookNameAtMs: () => this.#now.tookNameAtMs,
      canJudge: () => this.#now.isConsulUp,
    });
    this.#observer.observe();
  }

  /** Lets time pass. What the situation leaves out is healthy. */
  pass(ms: number, situation: Situation = {}): this {
    this.#now = { ...HEALTHY, ...situation };
    this.#peerRecords.servers = this.#now.isServer ? [{ name: SUBJECT, address: "", status: "left" }] : [];
    for (let left = ms; left > 0; left -= this.intervalMs) {
      this.elapsedMs += this.intervalMs;
      if ((this.elapsedMs / this.intervalMs) % this.ticksPerListing === 0)
        this.#peerRecords.nodes = new Map(this.#now.hasRecord ? [[SUBJECT, DIGEST]] : []);
      this.#observer.observe();
    }
    return this;
  }
}
