/**
 * Deletes the pins of departed machines that have allowed the reuse of their names. Such a pin does not reserve its name
 * anyway. Consul does not say since when a name is absent, so the first run that misses it notes the time in the pin.
 */
import type { ConsulApi } from "../../../agents/consul/api.js";
import { applyInOrder, deleteOperations } from "../../../agents/consul/kv-transactions.js";
import * as json from "../../../base/json/json-fields.js";
import { pinsPrefix, rotationsPrefix } from "../../../beacon/records/consul-documents.js";
import { DAY_MS } from "../../../base/text/time-text.js";
import { boundNodeIdOf } from "../../../beacon/trust/pin-terms.js";
import { parsePin } from "../../../beacon/trust/pins.js";
import { MAX_PIN_BYTES } from "../catalog.js";
import {
  DEAD_AFTER_DAYS,
  type DeadRecordsOptions,
  MAX_NODES_PER_CLEANUP,
  readMemberNames,
  readNamesWithData,
} from "../records/dead-records.js";

interface DepartedPinsOptions extends Omit<DeadRecordsOptions, "dryRun"> {
  /** Returns true if the allow-list reserves the name. */
  isListed: (node: string) => boolean;
}

const absenceNote = json.property("absentSinceMs", json.time);

/**
 * Deletes such a pin with its rotations once the name has been absent for a week, and has neither a record nor traffic
 * data. Each write is a check-and-set, because a successor can arrive at any time. Returns the names of the deleted
 * pins. Rejects with ConsulError.
 */
export async function removeDepartedPins(
  consul: Pick<ConsulApi, "nodes" | "kvList" | "kvKeys" | "kvPut" | "kvDelete" | "kvTxn">,
  { nowMs, isListed, ...call }: DepartedPinsOptions,
): Promise<string[]> {
  const { datacenter } = call;
  const consistent = { ...call, consistency: "consistent" } as const;
  const prefix = pinsPrefix(datacenter);
  // The pins are listed first, because a node is in the catalog before it writes its pin.
  const { value: entries } = await consul.kvList(prefix, { ...consistent, maxValueBytes: MAX_PIN_BYTES });
  const members = await readMemberNames(consul, consistent);
  const withData = await readNamesWithData(consul, consistent);
  const removed: string[] = [];
  let changes = 0;
  for (const { key, value, modifyIndex: cas } of entries) {
    if (changes === MAX_NODES_PER_CLEANUP) break;
    const node = key.slice(prefix.length);
    const text = Buffer.from(value).toString("utf8");
    const notedMs = json.parse(text, absenceNote);
    const absentSinceMs = members.has(node) ? undefined : Math.min(notedMs ?? nowMs, nowMs);
    const isDue = nowMs - (absentSinceMs ?? nowMs) > DEAD_AFTER_DAYS * DAY_MS && !withData.has(node) && !isListed(node);
    if (!isDue && absentSinceMs === notedMs) continue;
    if (boundNodeIdOf(parsePin(text, { node, datacenter })) === undefined) continue;
    changes += 1;
    if (isDue) {
      const { value: rotations } = await consul.kvKeys(`${rotationsPrefix(datacenter)}${node}/`, consistent);
      await consul.kvDelete(key, { ...call, cas });
      await applyInOrder(consul, deleteOperations(rotations), call);
      removed.push(node);
    } else {
      await consul.kvPut(key, JSON.stringify({ ...json.parse(text, json.anyObject), absentSinceMs }), { ...call, cas });
    }
  }
  return removed;
}
