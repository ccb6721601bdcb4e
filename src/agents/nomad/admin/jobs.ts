/** Implements the calls that submit a job file, and that follow its allocations. */
import * as json from "../../../base/json/json-fields.js";
import { hashJob } from "../../../beacon/proofs/job-hash.js";
import { undefinedOnError } from "../../agent-error.js";
import { JOB_LIST, jobPath, jobRead, jobWrite, type SendNomadCall } from "../call.js";
import { stringMap } from "../decode.js";
import { jobNames } from "../job-name.js";

/** Both texts are HCL, as for `nomad job run -var-file`. */
export interface JobFile {
  source: string;
  variables: string;
}

export type SubmittedJob = ReturnType<typeof submittedJob.read>;
export type JobVersion = ReturnType<typeof jobVersion.read>;
export type TaskAllocation = ReturnType<typeof taskAllocation.read>;

export function jobFileCalls(send: SendNomadCall) {
  const parse = ({ source, variables }: JobFile) =>
    send(jobWrite("parse", "/v1/jobs/parse", { JobHCL: source, Variables: variables }), json.anyObject.read);
  return {
    /** Returns whether the file differs from the registered job. It changes nothing, and rejects if the job is invalid. */
    differs: async (file: JobFile): Promise<boolean> => {
      const Job = await parse(file);
      const call = jobWrite("plan", `${jobPath(String(Job["ID"]))}/plan`, { Job, Diff: true });
      return !(await send(call, json.property("Diff.Type", json.equals("None")).read));
    },
    /**
     * Registers the job, and rejects unless its modify index is `expectedIndex`, which is 0 for a new job. Nomad keeps
     * the file, for `nomad job inspect -hcl` and its web UI. Returns the new modify index.
     */
    submit: async (file: JobFile, expectedIndex: number): Promise<number> => {
      const Submission = { Format: "hcl2", Source: file.source, Variables: file.variables };
      const body = { Job: await parse(file), Submission, EnforceIndex: true, JobModifyIndex: expectedIndex };
      return send(jobWrite("register", "/v1/jobs", body), json.property("JobModifyIndex", json.count).read);
    },
    /** Registers an earlier version again. Rejects unless the job is still at the version `from`. */
    revert: (jobId: string, { from, to }: Readonly<Record<"from" | "to", number>>): Promise<void> => {
      const body = { JobID: jobId, JobVersion: to, EnforcePriorVersion: from };
      return send(jobWrite("revert", `${jobPath(jobId)}/revert`, body), () => {});
    },
    /**
     * Makes `auto_revert` go back to this version. Pass only the current one, because Nomad stores the marked version as
     * the current job.
     */
    markStable: (jobId: string, version: number): Promise<void> => {
      const body = { JobID: jobId, JobVersion: version, Stable: true };
      return send(jobWrite("mark stable", `${jobPath(jobId)}/stable`, body), () => {});
    },
    submittedJob: (jobId: string) =>
      undefinedOnError("not-found", send(jobRead("job", jobPath(jobId)), submittedJob.read)),
    /** Lists the versions that Nomad keeps, the newest first. The list is empty if there is no such job. */
    jobVersions: async (jobId: string) => {
      const call = jobRead("job versions", `${jobPath(jobId)}/versions`);
      return (
        (await undefinedOnError("not-found", send(call, json.property("Versions", json.array(jobVersion)).read))) ?? []
      );
    },
    deployments: (jobId: string) =>
      send(jobRead("deployments", `${jobPath(jobId)}/deployments`), json.arrayOrEmpty(deployment).read),
    latestDeployment: (jobId: string) =>
      send(jobRead("deployment", `${jobPath(jobId)}/deployment`), (value) =>
        value === null ? undefined : deployment.read(value),
      ),
    /** Returns the job version that the allocation runs, even if that version has left the job's history. */
    jobOfAllocation: (id: string) =>
      undefinedOnError(
        "not-found",
        send(jobRead("allocation", `/v1/allocation/${id}`), json.property("Job", submittedJob).read),
      ),
    /** Lists the names in the task's directory /local. */
    taskFiles: ({ id, task }: TaskAllocation, directory: "local" | "tmp") =>
      send(
        jobRead("task files", `/v1/client/fs/ls/${id}`, { path: `${task}/${directory}` }),
        json.arrayOrEmpty(json.property("Name", json.string)).read,
      ),
    /** Lists the jobs of all namespaces that are not stopped, and whose ID starts with the prefix. */
    jobsInAnyNamespace: (prefix: string) =>
      send({ ...JOB_LIST, query: { prefix, namespace: "*" } }, (value) =>
        jobNames(value, (job) => job["Stop"] !== true),
      ),
    /** The list includes the ended allocations that Nomad still keeps. */
    taskAllocations: (jobId: string) => {
      const query = { filter: `JobID == ${JSON.stringify(jobId)}` };
      return send(jobRead("allocations", "/v1/allocations", query), json.array(taskAllocation).read);
    },
    /** Returns true if the allocation has health checks in Nomad's own registry, and all of them pass. */
    passesChecks: (allocationId: string) =>
      send(jobRead("checks", `/v1/client/allocation/${allocationId}/checks`), (value) => {
        const results = [
          ...json
            .mapOf(json.property("Status", json.equals("success")))
            .read(value)
            .values(),
        ];
        return results.length > 0 && results.every(Boolean);
      }),
    /** Returns true if the allocation's client keeps results of such checks, which it does until the allocation stops. */
    hasChecks: (allocationId: string) =>
      send(
        jobRead("checks", `/v1/client/allocation/${allocationId}/checks`),
        (value) => json.mapOf(json.anyObject).read(value).size > 0,
      ),
    /** Names the resources that were exhausted in the job's latest evaluation that failed to place an allocation. */
    exhaustedResources: (jobId: string) =>
      send(jobRead("job evaluations", `${jobPath(jobId)}/evaluations`), (value) => {
        const failed = json
          .array(evaluation)
          .read(value)
          .filter(({ failures }) => failures.size > 0);
        const [latest] = failed.toSorted((a, b) => b.index - a.index);
        return [...(latest?.failures.values() ?? [])].flatMap((exhausted) => [...exhausted.keys()]);
      }),
  };
}

const evaluation = json.object({
  index: json.at("CreateIndex", json.count),
  failures: json.at("FailedTGAllocs", json.mapOf(json.property("DimensionExhausted", json.mapOf(json.anyValue)))),
});

const task = json.object({
  env: json.at("Env", stringMap),
  templates: json.at("Templates", json.arrayOrEmpty(json.property("EmbeddedTmpl", json.stringOrEmpty))),
});

const submittedJob = json.object({
  version: json.at("Version", json.count),
  modifyIndex: json.at("JobModifyIndex", json.count),
  isStopped: json.at("Stop", json.equals(true)),
  isFinished: json.at("Status", json.equals("dead")),
  meta: json.at("Meta", stringMap),
  groups: json.at(
    "TaskGroups",
    json.array(
      json.object({
        name: json.at("Name", json.text),
        tasks: json.at("Tasks", json.array(task)),
      }),
    ),
  ),
});

/** The fields of a job that the files in nomad/jobs/ set. */
const SPECIFIED_FIELDS = ["NodePool", "Datacenters", "Priority", "Meta", "Constraints", "TaskGroups"];

const jobVersion = json.mapped(json.anyObject, (job) => ({
  ...submittedJob.read(job),
  isStable: job["Stable"] === true,
  /** A hash of the specification, which a revert keeps although it gives the version a new number. */
  digest: json.text.read(hashJob(Object.fromEntries(SPECIFIED_FIELDS.map((name) => [name, job[name]])))),
}));

const deployment = json.object({
  jobVersion: json.at("JobVersion", json.count),
  hasFailed: json.at("Status", json.equals("failed")),
});

const taskEvent = json.object({
  type: json.at("Type", json.stringOrEmpty),
  message: json.at("DisplayMessage", json.stringOrEmpty),
});

const taskAllocation = json.mapped(
  json.object({
    id: json.at("ID", json.text),
    name: json.at("Name", json.text),
    clientId: json.at("NodeID", json.text),
    group: json.at("TaskGroup", json.text),
    jobVersion: json.at("JobVersion", json.count),
    index: json.at("CreateIndex", json.count),
    isWanted: json.at("DesiredStatus", json.equals("run")),
    /** Nomad's verdict for the deployment, which stands even if the task recovers. */
    isMarkedUnhealthy: json.at("DeploymentStatus.Healthy", json.equals(false)),
    status: json.at("ClientStatus", json.text),
    tasks: json.at(
      "TaskStates",
      json.mapOf(
        json.object({
          State: json.stringOrEmpty,
          LastRestart: json.stringOrEmpty,
          Events: json.arrayOrEmpty(taskEvent),
        }),
      ),
    ),
  }),
  ({ status, tasks, ...allocation }) => {
    const [[taskName, state] = ["", undefined]] = tasks;
    return {
      ...allocation,
      hasEnded: status !== "pending" && status !== "running",
      /** The jobs of an install have one task in each group. */
      task: taskName,
      isTaskRunning: status === "running" && state?.State === "running",
      restartedAtMs: state?.LastRestart ? Date.parse(state.LastRestart) : undefined,
      events: state?.Events ?? [],
    };
  },
);
