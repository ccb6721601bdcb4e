/** Implements the calls that read, plan, register and stop the jobs of the sidecar's namespace. */
import * as json from "../../../base/json/json-fields.js";
import { undefinedOnError } from "../../agent-error.js";
import { decodeEntries } from "../../json.js";
import { JOB_LIST, type JobDocument, jobPath, jobRead, jobWrite, type NomadCallOptions } from "../call.js";
import { decodeHasPendingEvaluation, decodeJobDocument, decodePlan, listedJob } from "../decode.js";
import { planSender } from "../plan.js";
import { type NomadSender, withBlockingIndex } from "./sender.js";

export function jobCalls({ send, callById, reportingSkips }: NomadSender) {
  const readDocument = callById((id) => jobRead("job", jobPath(id)), decodeJobDocument);
  /**
   * Returns the whole job and its version, so that it can be changed and registered again. Returns null for an unknown
   * job.
   */
  const document = async (jobId: string, options?: NomadCallOptions) =>
    (await undefinedOnError("not-found", readDocument(jobId, options))) ?? null;
  const decodeJobs = reportingSkips("jobs", (value, skip) => decodeEntries(value, listedJob, skip));

  return {
    document,
    /** Returns null if Nomad does not know the job. */
    job: async (jobId: string, options?: NomadCallOptions) => (await document(jobId, options))?.job ?? null,
    /**
     * Returns true if the job has a pending evaluation, which means that Nomad's scheduler has not processed it yet.
     */
    isQueued: callById(
      (jobId) => jobRead("job evaluations", `${jobPath(jobId)}/evaluations`),
      decodeHasPendingEvaluation,
    ),
    /** Lists the jobs whose ID starts with the prefix. */
    jobs: callById((prefix) => ({ ...JOB_LIST, query: { prefix } }), withBlockingIndex(decodeJobs)),
    /** Runs Nomad's scheduler on the job as a dry run. Rejects with `rejected` if the job is invalid. */
    plan: (job: JobDocument, options?: NomadCallOptions) => {
      const body = { Job: job, Diff: true };
      return planSender(send)(jobWrite("plan", `${jobPath(job.ID)}/plan`, body), (value) => decodePlan(value), options);
    },
    /**
     * Registers the job and returns its new modify index. Rejects with `conflict` if the current index is not
     * `expectedIndex`. An index of 0 requires that the job does not exist.
     */
    register: (job: JobDocument, expectedIndex: number, options?: NomadCallOptions) => {
      const body = { Job: job, EnforceIndex: true, JobModifyIndex: expectedIndex };
      return send(jobWrite("register", "/v1/jobs", body), json.property("JobModifyIndex", json.count).read, options);
    },
    /** Stops a job. With `purge`, Nomad also deletes it at once. Rejects with `not-found` for an unknown job. */
    stop: (jobId: string, options?: NomadCallOptions & { purge?: boolean }): Promise<void> => {
      const query = { purge: String(options?.purge ?? false) };
      return send({ ...jobWrite("stop", jobPath(jobId)), method: "DELETE", query }, () => undefined, options);
    },
  };
}
