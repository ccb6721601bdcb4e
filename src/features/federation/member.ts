/**
 * Makes this node a member of a federation of clusters. The member sends each new beacon to the federation server and
 * reads the other clusters' nodes from its list. It verifies each node's signatures, age and inclusion in the signed
 * Merkle root. Only the server confirms that a key belongs to its node, so these nodes are `federated`, not trusted.
 */
import { setImmediate as yieldToEventLoop } from "node:timers/promises";
import type { Logger } from "pino";
import { rejectIfExpired, type Verified, verifyStatement } from "../../beacon/records/envelope.js";
import { verifyInclusion } from "../../base/merkle.js";
import type { Clock } from "../../runtime/clock.js";
import type { Self } from "../../sidecar/self/self.js";
import { connectFederation, type FederationListing } from "./client.js";
import type { FederationMetrics } from "./metrics.js";
import { merkleLeafOf, FEDERATION_ROOT, verifyMember, remoteNodeView } from "./record.js";
import { federatedName, type NodeView } from "../../beacon/trust/node-view.js";
import { type Beacon, isNotInFuture } from "../../beacon/records/record.js";
import type { Attestor } from "../../sidecar/view/attestor.js";
import type { FederationSettings } from "./settings.js";

/** The member fetches the federation's node list each time it has sent this many beacons. */
const STATEMENTS_PER_LIST_FETCH = 3;
/** The member yields to the event loop after verifying this many nodes. */
const VERIFY_BATCH_SIZE = 8;

export interface FederationMemberDeps {
  self: Pick<Self, "records">;
  attestor: Attestor;
  clock: Clock;
  logger: Logger;
  metrics: FederationMetrics;
  tlsFiles: FederationSettings["beaconTls"];
  /**
   * One of these public keys must have signed the federation's node list. If the set is empty, the first key seen is
   * trusted from then on.
   */
  serverKeys: ReadonlySet<string>;
  /** The member checks for a new beacon at this interval. */
  intervalMs: number;
  /** The member calls this after each fetch of the node list, with the number of nodes in other clusters. */
  onListed: (count: number) => void;
}

export class FederationMember {
  #remoteNodes: readonly Verified<Beacon>[] = [];
  #serverKey: string | undefined;

  constructor(private readonly deps: FederationMemberDeps) {}

  /**
   * Sends signed beacons until the connection fails or the signal aborts. Calls `connected` after the server has
   * accepted each one, and its list of nodes has passed verification.
   */
  async runSession(url: URL, signal: AbortSignal, connected: () => void): Promise<void> {
    const { self, attestor, clock, metrics, tlsFiles, intervalMs } = this.deps;
    const client = connectFederation(url, tlsFiles, signal);
    try {
      let nonce = await client.send({});
      let lastSentHash = "";
      for (let sent = 0; !signal.aborted; await clock.sleep(intervalMs, signal)) {
        const own = self.records;
        if (own === undefined || own.beacon.hash === lastSentHash) continue;
        const { sealed: attestation } = attestor.attest({ nodeId: "", type: "STATE_HASH", nonce, workload: "" });
        nonce = await client.send({ sealed_beacon: own.beacon.sealed, sealed_attestation: attestation });
        lastSentHash = own.beacon.hash;
        metrics.statementsAccepted.inc();
        const listing =
          sent++ % STATEMENTS_PER_LIST_FETCH === 0 ? await client.list().catch(ignoreOverload) : undefined;
        if (listing !== undefined) await this.applyListing(listing, own.beacon.record.datacenter);
        connected();
      }
    } finally {
      client.close();
    }
  }

  /**
   * Verifies the federation's node list and replaces the known remote nodes. Rejects, and changes nothing, if the
   * list's signed Merkle root is invalid.
   */
  async applyListing({ sealedRoot, nodes }: FederationListing, ownDatacenter: string): Promise<void> {
    const { clock, metrics, logger, serverKeys, onListed } = this.deps;
    const result = verifyStatement(FEDERATION_ROOT, sealedRoot);
    if (!result.ok) throw new Error(`the federation's root is not valid: ${result.reason}: ${result.detail}`);
    const { record, key } = result.signed;
    if (serverKeys.size > 0 ? !serverKeys.has(key.hex) : key.hex !== (this.#serverKey ?? key.hex)) {
      throw new Error(`the federation's root is signed by ${key.hex}, which is not the key that is expected`);
    }
    if (this.#serverKey === undefined) logger.info({ key: key.hex }, "received the federation server's signing key");
    this.#serverKey = key.hex;
    const accepted: Verified<Beacon>[] = [];
    let refused = 0;
    for (const [at, node] of nodes.entries()) {
      if (at % VERIFY_BATCH_SIZE === 0) await yieldToEventLoop();
      const member = verifyMember(node, { nowMs: clock.nowMs(), datacenter: undefined });
      if (
        !member.ok ||
        !verifyInclusion(merkleLeafOf(member.member), node.index, record.count, node.proof, record.root)
      )
        refused += 1;
      else if (member.member.beacon.record.datacenter !== ownDatacenter) accepted.push(member.member.beacon);
    }
    this.#remoteNodes = accepted;
    onListed(accepted.length);
    metrics.listedNodesRefused.inc(refused);
  }

  /** Returns the unexpired nodes of other clusters, except those whose name a local node has. */
  views(local: readonly NodeView[]): NodeView[] {
    const names = new Set(local.map(({ name }) => name));
    const nowMs = this.deps.clock.nowMs();
    return this.#remoteNodes
      .filter(
        ({ record }) =>
          rejectIfExpired(record, nowMs) === undefined &&
          isNotInFuture(record.issuedAtMs, nowMs) &&
          !names.has(federatedName(record)),
      )
      .map((beacon) => remoteNodeView(beacon, "federated"));
  }
}

/** Ignores the error of an overloaded server: the previous list stays in use until the next one arrives. */
function ignoreOverload(error: Error & { code?: string }): undefined {
  if (error.code !== "RESOURCE_EXHAUSTED") throw error;
}
