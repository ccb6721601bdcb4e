/** Decodes what a job's specification says about moving its allocations. */
import * as json from "../../../base/json/json-fields.js";
import { flag } from "../../../base/fields.js";
import {
  canReturn,
  type GroupService,
  isUnknown,
  servicesOfGroup,
  templateUseOf,
  withoutTemplates,
} from "../calls/service-uses.js";
import { taskGroups } from "../decode.js";
import { dynamicPortsOf } from "../dynamic-ports.js";
import { type JobName, jobNameFields } from "../job-name.js";
import { writableMountsOf } from "./driver-mounts.js";
import { decodeHealthRules } from "./health.js";
import { readMoveKeys } from "./move-keys.js";
import { decodePlacementRules } from "./placement-rules.js";
import { doubtAbout } from "./stateless.js";

export type MovableGroup = ReturnType<typeof decodeGroup>;
export type MovableJob = ReturnType<typeof decodeMovableJob>;

export interface JobRevision extends JobName {
  /** An index that changes whenever the job is edited, scaled or stopped. */
  modifyIndex?: number | undefined;
  /** True if the job has asked only for dry runs. */
  isDryRun?: boolean;
  /** True if the job has opted in with ibrl_rebalance. */
  hasRebalanceKey?: boolean;
}

const jobRevisionFields = { modifyIndex: json.at("JobModifyIndex", json.optional(json.count)), ...jobNameFields };
export const jobRevision = json.object(jobRevisionFields);

const launchState = json.object({
  isPeriodic: json.at("Periodic", flag),
  isParameterized: json.at("ParameterizedJob", flag),
  runningChildren: json.at("JobSummary.Children.Running", json.withDefault(json.number, 0)),
});

/** Decodes `GET /v1/jobs`. A periodic or parameterized job counts only while a job that it has launched runs. */
export function decodeRunningJobs(value: unknown): JobRevision[] {
  const runs = (job: json.JsonObject) => {
    const { isPeriodic, isParameterized, runningChildren } = launchState.read(job);
    return job["Stop"] !== true && (!(isPeriodic || isParameterized) || runningChildren > 0);
  };
  const jobs = json.array(json.anyObject).read(value);
  return jobs.filter(runs).map((job) => jobRevision.read(job));
}

const groupName = json.property("Name", json.text);

const movableJob = json.object({
  ...jobRevisionFields,
  version: json.at("Version", json.count),
  isService: json.at("Type", json.equals("service")),
  isStopped: json.at("Stop", flag),
  pool: json.at("NodePool", json.stringOrEmpty),
  datacenters: json.at("Datacenters", json.withDefault(json.array(json.string), ["*"])),
});

export function decodeMovableJob(value: unknown) {
  const document = json.anyObject.read(value);
  const abridged = withoutTemplates(document);
  return {
    /** The job as Nomad has it, but without templates, because the leader and the web UI keep every job. */
    document: abridged,
    ...(abridged !== document && { isAbridged: true }),
    ...readMoveKeys(document),
    ...movableJob.read(document),
    /** A periodic or parameterized job has no allocations of its own, but launches other jobs. */
    isParent: Boolean(document["Periodic"] ?? document["ParameterizedJob"]) && !document["ParentID"],
    /** The task groups by name. */
    groups: new Map(taskGroups.read(document).map((group) => [groupName.read(group), decodeGroup(group, document)])),
  };
}

const isMultiNode = json.field((mode) => mode === "multi-node-reader-only" || mode === "multi-node-multi-writer");
const volume = json.object({
  isCsi: json.at("Type", json.equals("csi")),
  isSticky: json.at("Sticky", flag),
  isPerAllocation: json.at("PerAlloc", flag),
  isReadOnly: json.at("ReadOnly", flag),
  /** Several nodes can have the volume attached at once, each with the same access. */
  isMultiNode: json.at("AccessMode", isMultiNode),
});

const volumeMounts = json.property(
  "VolumeMounts",
  json.arrayOrEmpty(
    json.object({ volume: json.at("Volume", json.stringOrEmpty), isReadOnly: json.at("ReadOnly", flag) }),
  ),
);

const taskGroup = json.object({
  count: json.at("Count", json.count),
  maxCount: json.at("Scaling.Max", json.lenient(json.count)),
  configs: json.at("Tasks", json.arrayOrEmpty(json.property("Config", json.withDefault(json.anyObject, {})))),
  mounts: json.at("Tasks", json.arrayOrEmpty(volumeMounts)),
  disk: json.at("EphemeralDisk", json.withDefault(json.object({ Sticky: flag, Migrate: flag }), {})),
  volumes: json.at("Volumes", json.mapOf(volume)),
  forbidsReplacement: json.at("Disconnect.Replace", json.equals(false)),
  /** The same setting before Nomad 1.8. */
  preventsReschedule: json.at("PreventRescheduleOnLost", flag),
});

const reschedulePolicy = json.object({
  hasNoAttempts: json.at(
    "ReschedulePolicy.Attempts",
    json.field((attempts) => attempts === 0),
  ),
  isUnlimited: json.at("ReschedulePolicy.Unlimited", flag),
});

const amount = (name: string) => json.at(`Resources.${name}`, json.withDefault(json.count, 0));
const taskNeeds = json.property(
  "Tasks",
  json.arrayOrEmpty(
    json.object({
      cpuMhz: amount("CPU"),
      cores: amount("Cores"),
      memoryMb: amount("MemoryMB"),
      hook: json.at("Lifecycle.Hook", json.stringOrEmpty),
      isSidecar: json.at("Lifecycle.Sidecar", flag),
    }),
  ),
);

/** Returns what Nomad reserves for an allocation. Tasks that run only before or after the others share their room. */
function resourcesOf(group: json.JsonObject) {
  const tasks = taskNeeds.read(group);
  const total = (key: "cpuMhz" | "cores" | "memoryMb") => {
    const sumOf = (hooks: readonly string[]) =>
      tasks.reduce((sum, task) => sum + (task.isSidecar || hooks.includes(task.hook) ? task[key] : 0), 0);
    return Math.max(...[["prestart"], ["", "poststart"], ["poststop"]].map(sumOf));
  };
  return { cpuMhz: total("cpuMhz"), cores: total("cores"), memoryMb: total("memoryMb") };
}

function decodeGroup(group: json.JsonObject, job: json.JsonObject) {
  const { count, maxCount, configs, mounts, disk, volumes, forbidsReplacement, preventsReschedule } =
    taskGroup.read(group);
  const { hasNoAttempts, isUnlimited } = reschedulePolicy.read(group);
  const services = servicesOfGroup(job, group);
  const templates = templateUseOf(job, group);
  const isLookedUp = (service: GroupService) =>
    templates.restarting.some((lookup) => !isUnknown(lookup) && canReturn(lookup, service));
  // A task can write to a volume that no task mounts, if its driver does not isolate the file system.
  const isOnlyRead = (name: string) => {
    const ofVolume = mounts.flat().filter((mount) => mount.volume === name);
    return ofVolume.length > 0 && ofVolume.every(({ isReadOnly }) => isReadOnly);
  };
  return {
    count,
    /** The maximum of the group's `scaling` block. */
    maxCount,
    ...readMoveKeys(job, group),
    services,
    dynamicPorts: dynamicPortsOf(group),
    templates,
    /** Undefined if the group looks like a stateless web service. */
    doubt: doubtAbout(group, job),
    needs: resourcesOf(group),
    /** A service of the group whose changes restart the group's own tasks. */
    restartingService: services.find(isLookedUp)?.name,
    /** True if Nomad replaces an allocation that has failed. */
    isRescheduled: isUnlimited || !hasNoAttempts,
    /** True if Nomad does not replace an allocation whose client has lost contact, so that two copies never run. */
    mustNotOverlap: forbidsReplacement || preventsReschedule,
    health: decodeHealthRules(group),
    ...decodePlacementRules(group, job),
    writableMounts: configs.flatMap(writableMountsOf),
    hasStickyDisk: disk.Sticky || disk.Migrate,
    volumes: [...volumes].map(([name, one]) => ({ name, ...one, isReadOnly: one.isReadOnly || isOnlyRead(name) })),
  };
}
