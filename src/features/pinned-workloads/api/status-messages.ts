/** Converts the response of the call Workloads to and from its protobuf message. */
import { number, messageCodec, text } from "../../../api/messages/message-codecs.js";
import { nonEmpty, list, message, optional } from "../../../base/fields.js";
import type { NodeAvailability } from "../../../policy/evaluate/candidates.js";
import type { cluster } from "../../../proto/messages.js";
import { WORKLOAD_STATES, type WorkloadStatus } from "../workload-status.js";

const textListCodec = list(text, Infinity);
const optionalNumberCodec = optional(number);

const workloadStatusCodec = message({
  id: text,
  name: nonEmpty(text),
  allocationId: nonEmpty(text),
  node: text,
  // A status that this release does not know is read as `waiting`.
  status: { ...text, read: (value) => WORKLOAD_STATES.find((known) => known === value) ?? "waiting" },
  reason: text,
  moveWaits: nonEmpty(text),
  sinceMs: number,
  exitCode: optional(number),
  decisionId: text,
  passedOver: list(message({ node: text, reason: text }), Infinity),
});
const freeCapacityCodec = message({
  node: text,
  problem: nonEmpty(text),
  load: {
    ...message({
      jobs: textListCodec,
      freeCpuPpm: optionalNumberCodec,
      freeMemoryPpm: optionalNumberCodec,
      freeBandwidthKbit: optionalNumberCodec,
    }),
    wire: "",
  },
});
export const WORKLOAD_STATUSES_CODEC = messageCodec<
  cluster.services.api.WorkloadStatuses.$Properties,
  { workloads: WorkloadStatus[]; rooms: NodeAvailability[] }
>({ workloads: list(workloadStatusCodec, Infinity), rooms: list(freeCapacityCodec, Infinity) });
