/** Holds this node's identity, membership and newest records. The publisher updates them, and other parts read them. */
import type { Verified } from "../../beacon/records/envelope.js";
import type { Beacon, NodeState } from "../../beacon/records/record.js";
import type { Rotation } from "../../beacon/records/rotation.js";
import type { CatalogNode } from "../../agents/consul/api.js";
import type { Runtime } from "../../runtime/runtime.js";
import type { CoreSettings } from "../../runtime/settings/settings.js";
import { TokenBucket } from "../../runtime/limits/token-bucket.js";
import { makeStateDir } from "../disk/atomic-file.js";
import { EpochCounter } from "../disk/epoch.js";
import { type Identity, loadOrCreateIdentity } from "../disk/identity.js";
import { readOwnRotations } from "../disk/rotation-files.js";
import { OwnProblems } from "./own-problems.js";
import { type Cadence, computeCadence, type CadenceLimits, TYPICAL_BEACON_BYTES } from "./cadence.js";

/** A NodeRef identifies a node by its Consul name and datacenter. */
export interface NodeRef {
  node: string;
  datacenter: string;
}

/** A SigningContext has everything that is needed to sign a record as this node. */
export interface SigningContext extends NodeRef {
  epoch: number;
  identity: Identity;
}

/** The beacon and the state are signed from the same measurement. */
export interface SignedRecords {
  beacon: Verified<Beacon>;
  state: Verified<NodeState>;
}

/**
 * The publisher moves the node through these states (publish/publisher.ts). A node that has joined stays joined during
 * a Consul outage. In any state, the process can also have stepped down (`Self.steppedDown`).
 *
 *   starting ──no agent responds──▶ standalone
 *      │                                │
 *      └───────an agent responds────────┴──▶ joined
 */
export type Membership =
  | { state: "starting" }
  /** The node's name and address come from the settings. It signs records, but only its own API serves them. */
  | { state: "standalone"; node: CatalogNode }
  /** The node is the Consul agent's. `memberAddress` is the agent's address in the gossip pool. */
  | { state: "joined"; node: CatalogNode; memberAddress: string };

export class Self {
  membership: Membership = { state: "starting" };
  /** True while the sidecar waits for `identity adopt` to hand over this host's former key, or for a reused name. */
  awaitsKey = false;
  /**
   * The records that were signed last, even if they must not be published. Use `records` for anything that leaves this
   * process.
   */
  newest: SignedRecords | undefined;
  /** The state that this process last wrote to KV, which is the one that peers read. */
  published: NodeState | undefined;
  /** True once this process has written its state to KV, also during a later outage. */
  hasPublished = false;
  /** The token bucket that limits the Raft writes that the node causes in Consul. */
  readonly writeBudget: TokenBucket;
  #cadence: Cadence;

  constructor(
    /** A key rotation replaces the identity while the sidecar runs, so callers must not cache it. */
    public identity: Identity,
    readonly epoch: EpochCounter,
    /** The chain of rotations that leads from the node's first key to its current one. */
    public rotations: readonly Rotation[],
    limits: CadenceLimits,
    readonly problems = new OwnProblems(),
  ) {
    this.#cadence = computeCadence(1, TYPICAL_BEACON_BYTES, limits);
    this.writeBudget = new TokenBucket(this.#cadence.writesPerS, this.#cadence.writeBurst);
  }

  /** Returns the node's name, ID and address, or undefined while the sidecar is starting. */
  get node(): CatalogNode | undefined {
    return this.membership.state === "starting" ? undefined : this.membership.node;
  }

  get joined(): boolean {
    return this.membership.state === "joined";
  }

  /** Returns the Consul agent's address in the gossip pool, or undefined until the node has joined. */
  get memberAddress(): string | undefined {
    return this.membership.state === "joined" ? this.membership.memberAddress : undefined;
  }

  /** The cadence follows the size of the cluster. Setting it also changes the rate of the write budget. */
  get cadence(): Cadence {
    return this.#cadence;
  }
  set cadence(cadence: Cadence) {
    this.#cadence = cadence;
    this.writeBudget.setRate(cadence.writesPerS, cadence.writeBurst);
  }

  /**
   * Returns true if this process must not sign or publish. That is so while it waits for the host's former key or its
   * Consul agent is on another host. If another process uses its key, it stays so until a restart.
   */
  get steppedDown(): boolean {
    const { problems } = this;
    return this.awaitsKey || problems.has("other-host") || problems.has("other-process") || problems.has("copied");
  }

  /** Returns the public key in lower-case hex. */
  get key(): string {
    return Buffer.from(this.identity.publicKey).toString("hex");
  }

  /** Returns true for the node's current key and for any key that it has rotated away from. */
  isOwnKey(publicKeyHex: string): boolean {
    return publicKeyHex === this.key || this.rotations.some(({ oldKey }) => oldKey === publicKeyHex);
  }

  /** Returns the ID of the local Nomad client, or undefined if none responded at the last measurement. */
  get nomadNode(): string | undefined {
    return this.newest?.state.record.nomadNodeId;
  }

  /** Returns undefined until the node has joined a cluster. */
  get nodeRef(): NodeRef | undefined {
    if (this.membership.state !== "joined") return undefined;
    const { node, datacenter } = this.membership.node;
    return { node, datacenter };
  }

  /** Returns undefined if this process must not sign, because it has not joined a cluster or has stepped down. */
  get signing(): SigningContext | undefined {
    return this.nodeRef === undefined || this.steppedDown
      ? undefined
      : { ...this.nodeRef, epoch: this.epoch.epoch, identity: this.identity };
  }

  /** Returns the newest signed records, or undefined while this process must not sign. */
  get records(): SignedRecords | undefined {
    return this.signing === undefined ? undefined : this.newest;
  }
}

/** Loads the key, epoch and rotations from the state directory, and creates what is missing. Throws StateError. */
export function loadSelf(
  settings: Pick<CoreSettings, "stateDir"> & CadenceLimits,
  { logger }: Pick<Runtime, "logger">,
  problems?: OwnProblems,
): Self {
  const { stateDir } = settings;
  makeStateDir(stateDir);
  const identity = loadOrCreateIdentity(stateDir);
  const epoch = new EpochCounter(stateDir, (error) =>
    logger.error({ err: error }, "could not write the epoch to disk: the next start reads it from Consul"),
  );
  return new Self(identity, epoch, readOwnRotations(stateDir), settings, problems);
}
