/** Reads and writes pins (expected keys) in Consul KV for the trust commands, and writes the allow-list. */
import { allowListKey, pinKey, SIGNED_BEACON_META_KEY } from "../../beacon/records/consul-documents.js";
import { BEACON, readUnverifiedKey } from "../../beacon/records/envelope.js";
import { formatPin, parsePin, type Pin } from "../../beacon/trust/pins.js";
import type { ConsulApi } from "../../agents/consul/api.js";
import { readInstances } from "../../sidecar/watch/catalog.js";
import { CommandError } from "../command/command-error.js";

export interface StoredPin {
  /** The pin is null if the KV value cannot be parsed. */
  pin: Pin | null;
  modifyIndex: string;
}

type Kv = Pick<ConsulApi, "kvGet" | "kvPut" | "kvDelete">;

/** Returns null if KV has no pin for the node. Rejects with ConsulError. */
export async function readPin(consul: Kv, datacenter: string, node: string): Promise<StoredPin | null> {
  const { value } = await consul.kvGet(pinKey(datacenter, node), { datacenter, consistency: "consistent" });
  if (value === null) return null;
  const pin = parsePin(Buffer.from(value.value).toString("utf8"), { node, datacenter });
  return { pin: pin === null ? null : { ...pin, origin: "cluster" }, modifyIndex: value.modifyIndex };
}

/** Maps each of these nodes that has a beacon in the catalog to the key of that beacon. Rejects with ConsulError. */
export async function readCurrentKeys(
  consul: ConsulApi,
  datacenter: string,
  nodes: readonly string[],
): Promise<ReadonlyMap<string, string>> {
  const found = await Promise.all(nodes.map((node) => readInstances(consul, { node, datacenter })));
  return new Map(
    found.flatMap(({ value }) =>
      value.flatMap(({ node, meta }): [string, string][] => {
        const key = readUnverifiedKey(BEACON, Buffer.from(meta[SIGNED_BEACON_META_KEY] ?? "", "base64"));
        return key === null ? [] : [[node, key.toHex()]];
      }),
    ),
  );
}

export type PinChange = { change: "unchanged" | "added" } | { change: "replaced"; before: string | null };

/**
 * Writes a pin with check-and-set. Rejects with CommandError if another key is pinned and `replace` is false, or if the
 * pin changed concurrently. Rejects with ConsulError if a call fails.
 */
export async function putPin(consul: Kv, pin: Pin, replace: boolean): Promise<PinChange> {
  const stored = await readPin(consul, pin.datacenter, pin.node);
  if (stored?.pin?.publicKey === pin.publicKey) return { change: "unchanged" };
  if (stored !== null && !replace) {
    throw new CommandError(
      "pinned-otherwise",
      `Consul KV has another key for ${pin.node}: ${stored.pin?.publicKey ?? "its value is not a key"}. To replace it, add --replace.`,
    );
  }
  const written = await consul.kvPut(pinKey(pin.datacenter, pin.node), formatPin(pin), {
    cas: stored?.modifyIndex ?? "0",
  });
  if (!written)
    throw new CommandError(
      "changed-meanwhile",
      `The key of ${pin.node} in Consul KV was changed at the same time. Check it, then try again.`,
    );
  return stored === null ? { change: "added" } : { change: "replaced", before: stored.pin?.publicKey ?? null };
}

/** Returns the deleted pin, or null if there was none. Rejects with ConsulError. */
export async function deletePin(consul: Kv, datacenter: string, node: string): Promise<StoredPin | null> {
  const stored = await readPin(consul, datacenter, node);
  if (stored !== null) await consul.kvDelete(pinKey(datacenter, node));
  return stored;
}

/**
 * Writes the allow-list with check-and-set. `expectedIndex` is the modify index of the list that was read, or null if
 * there was none. Rejects with CommandError if the list changed since then, or with ConsulError.
 */
export async function putAllowListDocument(
  consul: Kv,
  datacenter: string,
  document: string,
  expectedIndex: string | null,
): Promise<void> {
  if (await consul.kvPut(allowListKey(datacenter), document, { cas: expectedIndex ?? "0" })) return;
  throw new CommandError(
    "changed-meanwhile",
    "The allow-list in Consul KV was changed at the same time, so that nothing was written. Check it, then try again.",
  );
}
