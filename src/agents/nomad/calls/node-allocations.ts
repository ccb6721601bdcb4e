/**
 * Implements the two ways to read a node's allocations, including the ended ones that Nomad still keeps. Nomad silently
 * omits the namespaces in which the token lacks `read-job`.
 */
import * as json from "../../../base/json/json-fields.js";
import { forEachConcurrently } from "../../../base/for-each-concurrently.js";
import { type BlockingCallOptions, type Indexed, isSingleItemError, nodePath, type NomadCallOptions } from "../call.js";
import { decodeNodeAllocation } from "../decode.js";
import { allocationCall, allocationList } from "./allocations.js";
import type { NomadSender } from "./sender.js";

type NodeAllocation = ReturnType<typeof decodeNodeAllocation>;

export interface NodeAllocations extends Indexed<NodeAllocation[]> {
  /** The number of allocations that were malformed or too large. */
  skipped: number;
  /** The size of the node's whole list. After an update, it is estimated from the number of allocations. */
  sizeBytes: number;
}

const MAX_CONCURRENT_READS = 4;

const allocationVersion = json.object({
  id: json.at("ID", json.text),
  modifyIndex: json.at("ModifyIndex", json.withDefault(json.count, 0)),
});

export function nodeAllocationCalls({ send, sendForList, onSkipped }: NomadSender) {
  return {
    /**
     * Reads the node's list, which has no filter or paging, and repeats the whole job in each allocation. The unchanged
     * allocations of `known` are not decoded again.
     */
    allocations: (
      nodeId: string,
      { known, ...options }: BlockingCallOptions & { known?: NodeAllocations | undefined } = {},
    ): Promise<NodeAllocations> => {
      const path = `${nodePath(nodeId)}/allocations`;
      const call = { operation: "allocations", needs: "node:read, namespace:read-job", path, stale: true };
      const byId = allocationsById(known);
      const allocation = json.field((entry) => {
        const { id, modifyIndex } = allocationVersion.read(entry);
        const before = byId.get(id);
        return before?.modifyIndex === modifyIndex ? before : decodeNodeAllocation(entry);
      });
      return sendForList(call, allocation, options);
    },

    /**
     * Brings `known` up to date from the region's list, which has no jobs, and reads only the changed allocations. A
     * server scans all allocations for that list. The query never blocks, because any of them would wake it.
     */
    updatedAllocations: async (
      nodeId: string,
      known: NodeAllocations,
      options: NomadCallOptions,
    ): Promise<NodeAllocations> => {
      const list = allocationList({ namespace: "*", filter: `NodeID == ${JSON.stringify(nodeId)}` });
      const listed = await sendForList({ ...list, stale: true }, allocationVersion, options);
      const byId = allocationsById(known);
      const changed = listed.value.filter(({ id, modifyIndex }) => byId.get(id)?.modifyIndex !== modifyIndex);
      await forEachConcurrently(changed, MAX_CONCURRENT_READS, async ({ id }) => {
        try {
          byId.set(id, await send({ ...allocationCall(id), stale: true }, decodeNodeAllocation, options));
        } catch (error) {
          if (!isSingleItemError(error)) throw error;
          onSkipped("allocations", { item: id, reason: error.message });
        }
      });
      const value = listed.value.flatMap(({ id }) => byId.get(id) ?? []);
      const latest = listed.value.reduce((max, { modifyIndex }) => Math.max(max, modifyIndex), Number(known.index));
      return {
        value,
        // The index of a node's list is that of its latest change. The region's index is lower only after a restore.
        index: String(Math.min(latest, Number(listed.index))),
        skipped: listed.skipped + listed.value.length - value.length,
        sizeBytes: (known.sizeBytes * value.length) / Math.max(1, known.value.length),
      };
    },
  };
}

function allocationsById(list: NodeAllocations | undefined): Map<string, NodeAllocation> {
  return new Map(list?.value.map((allocation) => [allocation.id, allocation]));
}
