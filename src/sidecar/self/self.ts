/** Who this node is now. The publisher keeps it up to date, and every other part reads it here. */
import type { Verified } from "../../beacon/records/envelope.js";
import type { Beacon, NodeState } from "../../beacon/records/record.js";
import type { Rotation } from "../../beacon/records/rotation.js";
import type { CatalogNode } from "../../agents/consul/api.js";
import type { Runtime } from "../../runtime/runtime.js";
import type { CoreSettings } from "../../runtime/settings.js";
import { TokenBucket } from "../../runtime/token-bucket.js";
import { makeStateFolder } from "../disk/atomic-file.js";
import { EpochCounter } from "../disk/epoch.js";
import { type Identity, loadOrCreateIdentity } from "../disk/identity.js";
import { readOwnRotations } from "../disk/rotation-files.js";
import { OwnProblems } from "./own-problems.js";
import { type Cadence, cadenceFor, type CadenceLimits, TYPICAL_BEACON_BYTES } from "./cadence.js";

/** A node's name in its cluster. */
export interface NodeRef {
  node: string;
  datacenter: string;
}

/** What it takes to sign for the node. */
export interface SigningContext extends NodeRef {
  epoch: number;
  identity: Identity;
}

/** One measurement of this node, signed. */
export interface SignedRecords {
  beacon: Verified<Beacon>;
  state: Verified<NodeState>;
}

export class Self {
  /** As Consul lists it. While no agent answers, as the settings name it. Undefined before the first measurement. */
  node: CatalogNode | undefined;
  /** Whether an agent named it: it is in a cluster then. */
  joined = false;
  /** Its former key is probably on this machine, out of its sight: it publishes nothing with a new one. */
  awaitsKey = false;
  /** The agent's address in its gossip pool. */
  memberAddress: string | undefined;
  /** Its newest records; `records` has them if others may have them. */
  newest: SignedRecords | undefined;
  /** The state that peers read in KV, as far as this process knows. */
  published: NodeState | undefined;
  /** From the node's first key to its present one. */
  rotations: readonly Rotation[];
  /** Raft writes that this node may make now. */
  readonly writes: TokenBucket;
  #cadence: Cadence;

  constructor(
    /** A key rotation replaces it between two records. */
    public identity: Identity,
    readonly epoch: EpochCounter,
    rotations: readonly Rotation[],
    limits: CadenceLimits,
    /** Why others do not see it, if so. */
    readonly problems = new OwnProblems(),
  ) {
    this.rotations = rotations;
    this.#cadence = cadenceFor(1, TYPICAL_BEACON_BYTES, limits);
    this.writes = new TokenBucket(this.#cadence.writesPerS, this.#cadence.writeBurst);
  }

  /** How often it publishes and reads, by the size of its cluster. */
  get cadence(): Cadence {
    return this.#cadence;
  }
  set cadence(cadence: Cadence) {
    this.#cadence = cadence;
    this.writes.setRate(cadence.writesPerS, cadence.writeBurst);
  }

  /**
   * It signs and publishes nothing: while it awaits its key or its Consul agent is on another host, or until a restart
   * if another process uses its key.
   */
  get steppedDown(): boolean {
    const { problems } = this;
    return this.awaitsKey || problems.has("other-host") || problems.has("other-process") || problems.has("copied");
  }
  set steppedDown(isSo: boolean) {
    this.problems.set("other-process", isSo ? "" : undefined);
  }

  /** The whole public key, in lower-case hex. */
  get key(): string {
    return Buffer.from(this.identity.publicKey).toString("hex");
  }

  /** Whether a key is this node's, now or before it was rotated. */
  isOwnKey(publicKeyHex: string): boolean {
    return publicKeyHex === this.key || this.rotations.some(({ oldKey }) => oldKey === publicKeyHex);
  }

  /** ID of the Nomad client on this host, as it was measured last; undefined if none answered. */
  get nomadNode(): string | undefined {
    return this.newest?.state.record.nomadNodeId;
  }

  /** Undefined before the node joined a cluster. */
  get nodeRef(): NodeRef | undefined {
    return this.joined && this.node !== undefined
      ? { node: this.node.node, datacenter: this.node.datacenter }
      : undefined;
  }

  /** Undefined while this process may not sign for the node: it is in no cluster, or another process uses its key. */
  get signing(): SigningContext | undefined {
    return this.nodeRef === undefined || this.steppedDown
      ? undefined
      : { ...this.nodeRef, epoch: this.epoch.epoch, identity: this.identity };
  }

  /** Its newest records, under the same condition. */
  get records(): SignedRecords | undefined {
    return this.signing === undefined ? undefined : this.newest;
  }
}

/** Reads the state folder, or makes it. Throws StateError. */
export function loadSelf(
  settings: Pick<CoreSettings, "stateDir"> & CadenceLimits,
  { logger }: Pick<Runtime, "logger">,
  problems?: OwnProblems,
): Self {
  const { stateDir } = settings;
  makeStateFolder(stateDir);
  const identity = loadOrCreateIdentity(stateDir);
  const epoch = new EpochCounter(stateDir, (error) =>
    logger.error({ err: error }, "could not write the epoch to disk: the next start reads it from Consul"),
  );
  return new Self(identity, epoch, readOwnRotations(stateDir), settings, problems);
}
