/** Identifies a job, whose ID is unique only within its namespace. */
import * as json from "../../base/json/json-fields.js";

export interface JobName {
  namespace: string;
  jobId: string;
}

export function jobKey({ namespace, jobId }: JobName): string {
  return JSON.stringify([namespace, jobId]);
}

/** Undoes jobKey(). Any other text counts as a job's ID in the default namespace. */
export function parseJobKey(key: string): JobName {
  const [namespace = "default", jobId = key] = json.lenient(json.jsonString(json.array(json.text))).read(key) ?? [];
  return { namespace, jobId };
}

export function toJobName({ namespace, jobId }: JobName): JobName {
  return { namespace, jobId };
}

export const jobNameFields = { namespace: json.at("Namespace", json.text), jobId: json.at("ID", json.text) };

/** Decodes `GET /v1/jobs` into the names of the wanted jobs. */
export function jobNames(value: unknown, isWanted: (job: json.JsonObject) => boolean): JobName[] {
  const name = json.object(jobNameFields);
  return json
    .array(json.anyObject)
    .read(value)
    .filter(isWanted)
    .map((job) => name.read(job));
}

/** Returns the ID of the periodic or parameterized job that has launched this one, or else the job's own ID. */
export function launcherOf(jobId: string): string {
  return jobId.replace(/(\/(periodic|dispatch)-[^/]+)+$/, "");
}
