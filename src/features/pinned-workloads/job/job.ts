/**
 * Builds the Nomad job of a workload. It fills a template and adds what a template cannot set: the job's ID, its meta,
 * the constraint that pins it to the chosen node, and the stop timeout for when that node is cut off.
 */
import { createHash } from "node:crypto";
import {
  DEFAULT_KILL_TIMEOUT_MS,
  type JobMeta,
  JOB_PREFIX,
  encodeJobMeta,
  type PlacementMeta,
} from "../../../agents/nomad/job-meta.js";
import type { JobDocument } from "../../../agents/nomad/api.js";
import type { SpawnSpec } from "../spawn-order.js";
import { fillTemplate, type Json, type JsonObject, type TemplateValues } from "./job-template.js";
import type { ImageReference } from "./reference.js";
import { NS_PER_MS } from "./client-stops.js";

export interface JobSpec {
  template: JsonObject;
  reference: ImageReference;
  order: SpawnSpec;
  meta: JobMeta;
  /**
   * The job is pinned to this Nomad client ID. A client can choose its name and its claims about Consul, but not its
   * ID.
   */
  nomadNodeId: string;
  /**
   * The task group fields that make a disconnected Nomad client stop the workload (client-stops.ts). They are absent if
   * the workload may run twice during a move.
   */
  stop?: JsonObject | undefined;
}

const NODE_ID_ATTRIBUTE = "${node.unique.id}";

/** A batch program is not restarted or rescheduled if it fails, because the caller wants its exit code. */
const RUN_ONCE_POLICIES: JsonObject = {
  RestartPolicy: { Attempts: 0, Interval: 60_000 * NS_PER_MS, Delay: 1_000 * NS_PER_MS, Mode: "fail" },
  ReschedulePolicy: { Attempts: 0, Unlimited: false },
};

/** Derives the job ID from 80 bits of the request ID's hash, so that a repeated request finds the same job. */
export function jobIdOf(requestId: string): string {
  return `${JOB_PREFIX}${createHash("sha256").update(requestId).digest("hex").slice(0, 20)}`;
}

export function portLabel(workloadPort: number): string {
  return `p${workloadPort}`;
}

export function buildJob({ template, reference, order, meta, nomadNodeId, stop = {} }: JobSpec): JobDocument {
  const job = fillTemplate(template, templateValues(reference, order));
  const [group] = job["TaskGroups"] as readonly JsonObject[];
  const id = jobIdOf(order.requestId);
  return {
    ...job,
    ID: id,
    Name: order.name ?? id,
    Meta: { ...(job["Meta"] as JsonObject | undefined), ...encodeJobMeta(meta) },
    Constraints: [...((job["Constraints"] as Json[] | undefined) ?? []), nodeConstraint(nomadNodeId)],
    ...(order.batch ? { Type: "batch" } : {}),
    TaskGroups: [{ ...group, Name: groupName(meta), ...(order.batch ? RUN_ONCE_POLICIES : {}), ...stop }],
  };
}

/**
 * Returns the registered job, changed to run on another node. If `atOnce` is true, Nomad starts the new allocation
 * without waiting for the old one to end.
 */
export function buildMovedJob(
  current: JobDocument,
  meta: JobMeta & { placed: PlacementMeta },
  nomadNodeId: string,
  atOnce: boolean,
  stop?: JsonObject,
): JobDocument {
  const constraints = (current["Constraints"] as JsonObject[] | null) ?? [];
  const [{ Disconnect, StopAfterClientDisconnect, ...group } = {}] = current["TaskGroups"] as readonly JsonObject[];
  return {
    ...current,
    Meta: { ...(current["Meta"] as JsonObject | null), ...encodeJobMeta(meta) },
    Constraints: [...constraints.filter(({ LTarget }) => LTarget !== NODE_ID_ATTRIBUTE), nodeConstraint(nomadNodeId)],
    TaskGroups: [
      {
        ...group,
        ...(stop ?? { Disconnect, StopAfterClientDisconnect }),
        ...(atOnce ? { Name: `work-${meta.source.generation}` } : {}),
      },
    ],
  };
}

/** Returns how long Nomad gives the template's tasks to shut down before it kills them. A client may allow less. */
export function shutdownTimeoutMs(template: JsonObject): number {
  const [group = {}] = template["TaskGroups"] as readonly JsonObject[];
  const ns = (value: Json | undefined, otherwise: number): number =>
    typeof value === "number" ? value : otherwise * NS_PER_MS;
  const tasks = (group["Tasks"] as readonly JsonObject[] | undefined) ?? [];
  const longestNs = Math.max(
    0,
    ...tasks.map((task) => ns(task["ShutdownDelay"], 0) + ns(task["KillTimeout"], DEFAULT_KILL_TIMEOUT_MS)),
  );
  return Math.ceil((ns(group["ShutdownDelay"], 0) + longestNs) / NS_PER_MS);
}

function nodeConstraint(nomadNodeId: string): JsonObject {
  return { LTarget: NODE_ID_ATTRIBUTE, RTarget: nomadNodeId, Operand: "=" };
}

/**
 * If the task group's name changes, Nomad starts the new allocation without waiting for the old one to end. So the name
 * changes with each move only if the workload may run twice.
 */
function groupName({ source }: JobMeta): string {
  return source.allowOverlap ? `work-${source.generation}` : "work";
}

function templateValues(
  { target, args, jvmArgs, artifacts }: ImageReference,
  { cores, cpuMhz, memoryMb, ports, dynamicPorts, env }: SpawnSpec,
): TemplateValues {
  const labels = [...ports.map(({ workload }) => workload), ...dynamicPorts];
  return {
    image: target,
    path: target,
    args,
    jvm_args: jvmArgs,
    artifacts: artifacts.map((source) => ({ GetterSource: source, RelativeDest: "local/" })),
    env: Object.fromEntries(
      env.map((entry) => [entry.slice(0, entry.indexOf("=")), entry.slice(entry.indexOf("=") + 1)]),
    ),
    cores,
    cpu_mhz: cpuMhz,
    memory_mb: memoryMb,
    host_ports: ports.map(({ host, workload }) => ({ Label: portLabel(workload), Value: host })),
    mapped_ports: ports.map(({ host, workload }) => ({ Label: portLabel(workload), Value: host, To: workload })),
    dynamic_host_ports: dynamicPorts.map((port) => ({ Label: portLabel(port) })),
    dynamic_mapped_ports: dynamicPorts.map((port) => ({ Label: portLabel(port), To: port })),
    port_labels: labels.map(portLabel),
    port_map: labels.map((port) => ({ [portLabel(port)]: port })),
  };
}
