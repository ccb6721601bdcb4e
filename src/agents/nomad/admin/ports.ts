/** Reads the ports and memory of a Nomad region's allocations, and what an install must know about its other jobs. */
import * as json from "../../../base/json/json-fields.js";
import { undefinedOnError } from "../../agent-error.js";
import { forEachConcurrently } from "../../../base/for-each-concurrently.js";
import { JOB_LIST, jobRead, readJob, type SendNomadCall } from "../call.js";
import { type TemplateUse, templateUseOf } from "../calls/service-uses.js";
import { jobNames } from "../job-name.js";
import { readMoveKeys } from "../steering/move-keys.js";
import { staticPortsOf } from "../steering/placement-rules.js";

export interface PortUse {
  clientId: string;
  jobId: string;
  ports: readonly number[];
  memoryMb: number;
}

export interface RegisteredJob {
  namespace: string;
  jobId: string;
  pool: string;
  datacenters: readonly string[];
  /** The static ports of all groups. */
  ports: readonly number[];
  /** Absent if the job is stopped or has finished. */
  runningGroups?: readonly { templates: TemplateUse; mayRestart: boolean }[];
}

const MAX_CONCURRENT_READS = 8;

export function portCalls(send: SendNomadCall) {
  return {
    /** Lists the ports and the memory of the region's running and pending allocations. */
    portUses: () => {
      const filter = 'DesiredStatus == "run" and (ClientStatus == "pending" or ClientStatus == "running")';
      const query = { namespace: "*", resources: "true", task_states: "false", filter };
      return send(jobRead("allocations", "/v1/allocations", query), json.array(portUse).read);
    },

    /** Reads every registered job, including stopped ones. A periodic or parameterized job stands for its children. */
    registeredJobs: async (): Promise<RegisteredJob[]> => {
      const names = await send({ ...JOB_LIST, query: { namespace: "*", filter: 'ParentID == ""' } }, (value) =>
        jobNames(value, (job) => !job["ParentID"]),
      );
      const found: RegisteredJob[] = [];
      await forEachConcurrently(names, MAX_CONCURRENT_READS, async ({ namespace, jobId }) => {
        const job = await undefinedOnError("not-found", readJob(send, { jobId, namespace }, registeredJob.read));
        if (job !== undefined) found.push({ namespace, jobId, ...job });
      });
      return found;
    },
  };
}

const tasksMemoryMb = json.mapped(
  json.mapOf(json.property("Memory.MemoryMB", json.withDefault(json.count, 0))),
  (tasks) => [...tasks.values()].reduce((sum, one) => sum + one, 0),
);

const portUse = json.object({
  clientId: json.at("NodeID", json.text),
  jobId: json.at("JobID", json.text),
  ports: json.at("AllocatedResources.Shared.Ports", json.arrayOrEmpty(json.property("Value", json.count))),
  memoryMb: json.at("AllocatedResources.Tasks", tasksMemoryMb),
});

const registeredJob = json.mapped(
  json.object({
    job: json.at("", json.anyObject),
    NodePool: json.stringOrEmpty,
    Datacenters: json.arrayOrEmpty(json.string),
    TaskGroups: json.arrayOrEmpty(json.anyObject),
  }),
  ({ job, NodePool, Datacenters, TaskGroups }) => ({
    pool: NodePool || "default",
    datacenters: Datacenters,
    ports: TaskGroups.flatMap(staticPortsOf),
    ...(job["Stop"] !== true &&
      job["Status"] !== "dead" && {
        runningGroups: TaskGroups.filter(({ Count }) => Count !== 0).map((group) => ({
          templates: templateUseOf(job, group),
          mayRestart: readMoveKeys(job, group).mayRestart,
        })),
      }),
  }),
);
