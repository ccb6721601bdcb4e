/** Gives each file in nomad/jobs/ the variables of a plan. They have no secret. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { JobFile } from "../../../agents/nomad/admin/jobs.js";
import { varFile } from "../../../agents/nomad/admin/var-file.js";
import { nomadHas } from "../../../agents/nomad/admin/versions.js";
import { projectRoot } from "../../../runtime/project-root.js";
import type { TokenRole } from "../names.js";
import type { Tarball } from "../program.js";
import type { Survey } from "../survey.js";
import type { Plan } from "./plan.js";

/** There is no controller job if it would have no group. */
export type JobFiles = { sidecar: JobFile; controller: JobFile | undefined };

export function jobFilesOf(plan: Plan, tarballs: readonly Tarball[]): JobFiles {
  const { survey, choices, listeners, controllers, volumeTask } = plan;
  const { pool, datacenters, excluded, priority, state, stagger, sidecarMemoryMb: memory } = choices;
  const { ports, hasDynamicPort, check } = listeners;
  const file = (role: TokenRole, variables: object): JobFile => {
    const { settings, items } = plan.tasks[role];
    return {
      source: sourceOf(role, survey),
      variables: varFile({
        install: { id: plan.installId },
        clients: {
          namespace: survey.namespace,
          node_pool: pool,
          datacenters,
          consul_datacenter: survey.datacenter,
          excluded,
          priority,
        },
        tarballs: Object.fromEntries(
          tarballs.map((one) => [one.architecture, { url: "url" in one ? one.url : null, sha256: one.sha256 }]),
        ),
        settings,
        items,
        ...variables,
      }),
    };
  };
  const volumeFlags =
    volumeTask === "creates"
      ? ["--watch", `--node-pool=${pool}`, ...datacenters.map((name) => `--nomad-datacenter=${name}`)]
      : ["--watch", "--restore-only"];
  return {
    sidecar: file("sidecar", {
      state,
      stagger,
      memory,
      max_parallel: plan.maxParallel,
      ports,
      has_dynamic_port: hasDynamicPort,
      check,
    }),
    controller:
      controllers === 0 && volumeTask === "none"
        ? undefined
        : file("controller", { controllers, volume_flags: volumeTask === "none" ? [] : volumeFlags }),
  };
}

/** Any agent can be the one that parses the file, even a client that gets no sidecar. */
function sourceOf(role: TokenRole, { serverVersions, clients }: Survey): string {
  // A checkout on Windows can have CRLF line endings, which would break the scripts in the job.
  const source = readFileSync(join(projectRoot(), "nomad/jobs", `${role}.nomad.hcl`), "utf8").replaceAll("\r\n", "\n");
  const versions = [...serverVersions, ...clients.map(({ version }) => version)];
  return versions.every((version) => nomadHas("onceTemplates", version))
    ? source.replaceAll("# once = true", "once = true")
    : source;
}
