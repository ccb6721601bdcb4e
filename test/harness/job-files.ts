/** Lists a dozen shapes of job files, which the blocks of `policy render` must place alike. */
import { taskBlock } from "./zoned-lab.js";

export interface JobFile {
  /** The job has a group of this size for each entry. */
  counts: number[];
  /** Lines for the block of the same name. */
  group?: string;
  task?: string;
  update?: string;
  namespace?: string;
  blocksInGroup?: true;
}

export const SERVICES: Record<string, JobFile> = {
  single: { counts: [1] },
  plain: { counts: [3] },
  groups: { counts: [1, 1], blocksInGroup: true },
  canary: { counts: [1], update: "canary = 1\n auto_promote = true" },
  template: {
    counts: [1],
    task: 'template {\n data = "{{ env \\"node.unique.name\\" }}"\n destination = "local/a"\n}',
  },
  port: { counts: [1], group: 'network {\n port "http" { static = 8080 }\n}' },
  sticky: { counts: [1], group: "ephemeral_disk { sticky = true }" },
  distinct: { counts: [3], group: "constraint { distinct_hosts = true }" },
  api: {
    counts: [3],
    namespace: "shop",
    group: 'network {\n port "http" {}\n}\n service {\n name = "api"\n port = "http"\n}\n scaling { max = 4 }',
    task: 'shutdown_delay = "1s"\n service {\n name = "api-task"\n check {\n type = "script"\n command = "/bin/true"\n interval = "10s"\n timeout = "9s"\n}\n}',
  },
};
/** `launch` is the subcommand of `nomad job` that starts a run. */
export const BATCHES: Record<string, { lines: string; launch?: string[] }> = {
  batch: { lines: "" },
  periodic: { lines: 'periodic { cron = "0 0 1 6 *" }', launch: ["periodic", "force"] },
  dispatched: { lines: "parameterized {}", launch: ["dispatch"] },
};

/** Returns the body of a job file with the `blocks` of `policy render`. Each release has another task. */
export function serviceJob(shape: JobFile, blocks: string, release: number): string {
  const groups = shape.counts.map(
    (count, index) => `group "g${index}" {
      count = ${count}
      migrate { min_healthy_time = "1s" }
      ${shape.blocksInGroup ? blocks : ""}
      ${shape.group ?? ""}
      ${taskBlock(["/bin/sleep", String(86_400 + release)], { more: shape.task ?? "" })}
    }`,
  );
  return `namespace = "${shape.namespace ?? "default"}"
    ${shape.blocksInGroup ? "" : blocks}
    update {
      min_healthy_time = "1s"
      ${shape.update ?? ""}
    }
    ${groups.join("\n")}`;
}
