/** Gives each file in nomad/jobs/ the variables of a plan. They have no secret. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { JobFile } from "../../../agents/nomad/admin/jobs.js";
import { projectRoot } from "../../../runtime/project-root.js";
import type { TokenRole } from "../names.js";
import type { Tarball } from "../program.js";
import type { Plan } from "./plan.js";

/**
 * A job restarts its tasks, one after the other, if the modify index of its Nomad variable changes. The index is
 * undefined if the variable has yet to be written.
 */
export type SecretsVersions = Readonly<Record<TokenRole, number | undefined>>;

/** There is no controller job if it would have no group. */
export type JobFiles = { sidecar: JobFile; controller: JobFile | undefined };

export function jobFilesOf(plan: Plan, tarballs: readonly Tarball[], versions: SecretsVersions): JobFiles {
  const { survey, choices, listeners, controllers, volumeTask } = plan;
  const { pool, datacenters, excluded, priority, state, stagger } = choices;
  const file = (role: TokenRole, variables: object): JobFile => {
    const { settings, files, tokenItems } = plan.tasks[role];
    return {
      source: readFileSync(join(projectRoot(), "nomad/jobs", `${role}.nomad.hcl`), "utf8"),
      variables: varFile({
        install: { id: plan.installId, secrets_version: String(versions[role] ?? "next") },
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
        secrets: [...tokenItems, ...files.keys()],
        ...variables,
      }),
    };
  };
  const volumeFlags =
    volumeTask === "creates"
      ? ["--watch", `--node-pool=${pool}`, ...datacenters.map((name) => `--nomad-datacenter=${name}`)]
      : ["--watch", "--restore-only"];
  return {
    sidecar: file("sidecar", { state, stagger, ...listeners }),
    controller:
      controllers === 0 && volumeTask === "none"
        ? undefined
        : file("controller", { controllers, volume_flags: volumeTask === "none" ? [] : volumeFlags }),
  };
}

/** JSON is valid HCL, except that HCL would evaluate `${` and `%{` in a string. */
function varFile(variables: object): string {
  return Object.entries(variables)
    .map(([name, value]) => `${name} = ${JSON.stringify(value, null, 2).replace(/([$%])\{/g, "$1$1{")}\n`)
    .join("");
}
