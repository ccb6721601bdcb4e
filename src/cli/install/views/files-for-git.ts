/** Writes what `hypercore install --dry-run` would submit. The files name the secrets, and contain none. */
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { TOKEN_ROLES } from "../names.js";
import type { JobFiles } from "../plan/job-files.js";
import type { Rights } from "../plan/rights.js";

/** Returns the names of the files. */
export function writeFilesForGit(directory: string, jobs: JobFiles, { consul, nomad }: Rights): string[] {
  const files = new Map<string, string>();
  for (const role of TOKEN_ROLES) {
    const job = jobs[role];
    if (job !== undefined) files.set(`${role}.nomad.hcl`, job.source).set(`${role}.vars.hcl`, job.variables);
  }
  // The install's ID is left out of the names, so that a later run overwrites the same files.
  for (const [agent, policies] of Object.entries({ consul, nomad }))
    for (const { name, rules } of policies) files.set(`${agent}-${name.split("-").at(-1)}.policy.hcl`, rules);
  mkdirSync(directory, { recursive: true });
  for (const [name, text] of files) writeFileSync(join(directory, name), text);
  return [...files.keys()];
}
