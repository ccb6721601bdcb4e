/** Words how much memory, disk and time an install needs. The times are estimates. */
import { nomadHas } from "../../../agents/nomad/admin/versions.js";
import { formatTimeSpan } from "../../../base/text/time-text.js";
import type { Plan } from "../plan/plan.js";
import { INITIAL_CHOICES } from "../install-choices.js";
import { formatBytes, pluralize } from "../../terminal/format-values.js";

const UPLOAD_MB = 54;
const TASK_DISK_MB = 170;
const ASSUMED_MBIT_PER_S = 100;
/** Base64 turns six bits into eight. */
const SENT_BITS_PER_BYTE = 8 * (8 / 6);
/** A sidecar stops, and its successor starts and stays healthy for ten seconds. */
const BATCH_MS = 30_000;
const LONG_RUN_MS = 600_000;
/** The writer of the incidents needs about 50 MB more for every 200 nodes. Each step keeps a fifth of the memory free. */
const MEMORY_STEPS = { fromNodes: 400, nodes: 200, mb: 64 };

/** The plan only recommends a size, because a larger sidecar may not fit on a full client. */
export function memoryLines({ survey, clients, choices }: Plan): string[] {
  const nodes = clients.wanted.length + survey.otherSidecars.length;
  const steps = Math.max(0, Math.ceil((nodes - MEMORY_STEPS.fromNodes) / MEMORY_STEPS.nodes));
  const recommendedMb = INITIAL_CHOICES.sidecarMemoryMb + steps * MEMORY_STEPS.mb;
  if (choices.sidecarMemoryMb >= recommendedMb) return [];
  return [
    `For ${pluralize(nodes, "node")}, we recommend --sidecar-memory ${recommendedMb}. ` +
      "Any sidecar can be elected to record " +
      `incidents. That sidecar reads the data of all nodes, and may need more than ${choices.sidecarMemoryMb} MB.`,
  ];
}

export function diskLines({ choices, controllers, volumeTask }: Plan): (string | false)[] {
  // The volume keeps the previous program too.
  const volumeMb = choices.downloads.length === 0 ? 2 * UPLOAD_MB : 0;
  return [
    `Each client needs about ${Math.ceil((TASK_DISK_MB + volumeMb) / 10) * 10} MB, ` +
      `and ${TASK_DISK_MB} MB more while a task unpacks the program.`,
    (controllers > 0 || volumeTask !== "none") && `Each task of the controller job needs another ${TASK_DISK_MB} MB.`,
    "A replaced task keeps its files until Nomad's garbage collection.",
  ];
}

/** Returns no line for a run that takes less than ten minutes. Both counts are numbers of clients. */
export function timeLines(
  { choices, maxParallel, nomadVersion }: Plan,
  { uploads, restarts }: { uploads: number; restarts: number },
): (string | false)[] {
  const uploadMs = ((uploads * UPLOAD_MB * SENT_BITS_PER_BYTE) / ASSUMED_MBIT_PER_S) * 1_000;
  const batchMs = nomadHas("systemDeployments", nomadVersion) ? BATCH_MS : Number.parseInt(choices.stagger, 10) * 1_000;
  const updateMs = Math.ceil(restarts / maxParallel) * batchMs;
  if (uploadMs + updateMs < LONG_RUN_MS) return [];
  return [
    uploads > 0 &&
      `Uploading ${formatBytes(uploads * UPLOAD_MB * 1e6)} to ${pluralize(uploads, "client")} takes about ${formatTimeSpan(uploadMs)} ` +
        `at ${ASSUMED_MBIT_PER_S} Mbit/s. With --url, the clients download the program themselves.`,
    restarts > 0 && `Restarting ${pluralize(restarts, "sidecar")} takes about ${formatTimeSpan(updateMs)}.`,
  ];
}
