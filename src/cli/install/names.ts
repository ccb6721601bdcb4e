/** Names what an install creates. The files in nomad/jobs/ have the same names. */
import { JOB_ID, VOLUME_NAME } from "./volumes/state-volumes.js";

export const SIDECAR_JOB = JOB_ID;
export const CONTROLLER_JOB = `${JOB_ID}-controller`;
export const STATE_VOLUME = VOLUME_NAME;
export const PROGRAM_VOLUME = `${JOB_ID}-program`;
/** Both jobs have the install's ID under this key of their `meta`. */
export const INSTALL_ID_META = "install_id";

/** Each of these roles has its own tokens, and its own Nomad variable with them. */
export const TOKEN_ROLES = ["sidecar", "controller"] as const;
export type TokenRole = (typeof TOKEN_ROLES)[number];

export const JOB_OF_ROLE = { sidecar: SIDECAR_JOB, controller: CONTROLLER_JOB } as const;

/** Nomad lets only the task with that job, group and name read such a variable. */
export const SECRETS_VARIABLES = {
  sidecar: `nomad/jobs/${SIDECAR_JOB}/sidecar/sidecar`,
  controller: `nomad/jobs/${CONTROLLER_JOB}/controller/main`,
} as const;

/** The variable that tells the tasks of the controller job whether enough clients have the uploaded program. */
export const UPLOAD_VARIABLE = `nomad/jobs/${CONTROLLER_JOB}`;

/** Release 0.8 stored the files and tokens in these variables. An update reads them, and deletes them once they are unused. */
export const VARIABLES_OF_0_8 = {
  sidecar: `nomad/jobs/${SIDECAR_JOB}/sidecar`,
  controller: `nomad/jobs/${CONTROLLER_JOB}/controller`,
} as const;

/**
 * Names an ACL policy and its token. The install's random ID is recorded before either exists, so the name proves whose
 * they are, and a run finds what an interrupted one has created.
 */
export function aclName(installId: string, role: string): string {
  return `${JOB_ID}-${installId}-${role}`;
}
