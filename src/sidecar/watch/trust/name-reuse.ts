/**
 * Applies the terms of pins (beacon/trust/pin-terms.ts) in a reader. The sidecars' token can write any pin, but not a
 * node's ID in Consul's catalog. Each change that could let another key in therefore needs the catalog's confirmation.
 */
import { undefinedOnError } from "../../../agents/agent-error.js";
import type { ConsulApi, ReadOptions } from "../../../agents/consul/api.js";
import { MAX_CONCURRENT_READS } from "../../../agents/consul/complete-read.js";
import { forEachConcurrently } from "../../../base/for-each-concurrently.js";
import { boundNodeIdOf, verifyPinTerms } from "../../../beacon/trust/pin-terms.js";
import type { Pin, PinStore, PinUpdate } from "../../../beacon/trust/pins.js";

type Catalog = Pick<ConsulApi, "nodeEntry">;

/** Asks Consul's leader. Returns undefined if the node is absent, hidden by ACLs or has no ID. Rejects with ConsulError. */
export async function readNodeId(consul: Catalog, node: string, options: ReadOptions): Promise<string | undefined> {
  const entry = await undefinedOnError("permission", consul.nodeEntry(node, { ...options, consistency: "consistent" }));
  return entry?.nodeId || undefined;
}

/**
 * Takes new terms and the keys of successors from the pins in KV. Call it after the rotations were applied. An unchanged
 * pin costs neither a request nor a verification. Rejects with ConsulError.
 */
export async function followNameReuse(
  consul: Catalog,
  pins: PinStore,
  inCluster: readonly Pin[],
  options: ReadOptions,
): Promise<void> {
  const confirmed: PinUpdate[] = [];
  await forEachConcurrently(inCluster, MAX_CONCURRENT_READS, async (next) => {
    const stored = pins.pinOf(next.node, next.datacenter);
    if (stored === undefined) return;
    const readId = () => readNodeId(consul, next.node, options);
    if (stored.publicKey !== next.publicKey) {
      if (await isSuccessor({ stored, next }, readId)) confirmed.push({ stored, next });
    } else if (stored.terms !== next.terms) {
      const terms = verifyPinTerms(next);
      const nodeId = terms?.record.nodeId;
      // Old terms from before Consul's directory was wiped would make the present machine look like a successor.
      if (nodeId === undefined || nodeId === boundNodeIdOf(stored) || nodeId === (await readId()))
        confirmed.push({ stored, next: { ...stored, terms: terms && next.terms } });
    }
  });
  pins.update(confirmed);
}

async function isSuccessor({ stored, next }: PinUpdate, readId: () => Promise<string | undefined>): Promise<boolean> {
  const boundId = boundNodeIdOf(stored);
  if (boundId === undefined || stored.formerKeys?.includes(next.publicKey) === true) return false;
  const presentId = await readId();
  return presentId !== undefined && presentId !== boundId;
}
