/** Chooses a workload's display name: its given name, or else its image or command, or else its Nomad job ID. */
import type { Workload, WorkloadSource } from "./record.js";

const MAX_NAME_LENGTH = 60;

export function workloadName({ job, source }: { job: string; source?: WorkloadSource | undefined }): string {
  return source === undefined ? job : (source.name ?? shortenImageRef(source.imageRef));
}

/** Returns `[namespace:]job/group`. The task group is included because a Nomad job can have several. */
export function taskGroupName({
  job,
  taskGroup,
  namespace,
}: Pick<Workload, "job" | "taskGroup" | "namespace">): string {
  return `${namespace === "default" || namespace === "" ? "" : `${namespace}:`}${job}/${taskGroup}`;
}

/** Removes the query, which has the arguments and the URLs of artifacts. Those can contain secrets, so no record has them. */
export function withoutArguments(imageRef: string): string {
  return imageRef.replace(/\?.*/s, "");
}

/** `docker.io/library/nginx:1.27` becomes `nginx:1.27`, and `exec:///usr/bin/python3?arg=app.py` becomes `python3`. */
function shortenImageRef(imageRef: string): string {
  const text = withoutArguments(imageRef).split("/").at(-1) ?? "";
  return text.length > MAX_NAME_LENGTH ? `${text.slice(0, MAX_NAME_LENGTH - 1)}…` : text;
}
