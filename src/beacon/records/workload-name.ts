/** Chooses a workload's display name: its given name, or else its image or command, or else its Nomad job ID. */
import type { WorkloadSource } from "./record.js";

const MAX_NAME_LENGTH = 60;

export function workloadName({ job, source }: { job: string; source?: WorkloadSource | undefined }): string {
  return source === undefined ? job : (source.name ?? shortenImageRef(source.imageRef));
}

/**
 * Shortens an image reference for display. `docker.io/library/nginx:1.27` becomes `nginx:1.27`, and
 * `exec:///usr/bin/python3?arg=-m&arg=http.server` becomes `python3 -m http.server`.
 */
function shortenImageRef(imageRef: string): string {
  const [path = "", ...query] = imageRef.split("?");
  const args = [...new URLSearchParams(query.join("?"))].filter(([name]) => name === "arg" || name === "args");
  const text = [path.split("/").at(-1), ...args.map(([, value]) => value)].join(" ").replaceAll(/\s+/g, " ");
  return text.length > MAX_NAME_LENGTH ? `${text.slice(0, MAX_NAME_LENGTH - 1)}…` : text;
}
