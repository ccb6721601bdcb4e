/** Works out which release and which files an existing install has. It makes no call. */
import type { SubmittedJob } from "../../../agents/nomad/admin/jobs.js";
import { SECRETS_VARIABLES, TOKEN_ROLES, VARIABLES_OF_0_8 } from "../names.js";
import type { Files } from "./settings.js";
import { FIRST_RELEASE } from "../record.js";
import type { Survey } from "../survey.js";

/** Returns undefined if nothing is installed. */
export function installedRelease(survey: Survey): string | undefined {
  if (survey.record?.choices === undefined) return undefined;
  return isFromFirstRelease(survey) ? FIRST_RELEASE : survey.record.release;
}

/** Returns the checksum of the program that the job runs on this architecture. */
export function programOf(job: SubmittedJob | undefined, architecture: string): string | undefined {
  return job?.groups[0]?.tasks[0]?.env.get(`SHA256_${architecture}`);
}

/** Returns true if the clients run an upload of this release. The record names a release before its update has finished. */
export function runsUploadOf(survey: Survey, release: string): boolean {
  const working = survey.record?.fallback ?? survey.record;
  const isUpload = survey.ownsSidecarJob && working?.choices?.downloads.length === 0;
  return isUpload && working.release === release && installedRelease(survey) === release;
}

/** Returns the files and tokens that the last run has stored. */
export function installedFiles(survey: Survey): Files {
  const { record, variables } = survey;
  const entries = TOKEN_ROLES.flatMap((role) => {
    if (isFromFirstRelease(survey)) return [...(variables.get(VARIABLES_OF_0_8[role]) ?? [])];
    return Object.entries(record?.items?.[role] ?? {}).flatMap(([name, item]): [string, string][] => {
      const content = variables.get(SECRETS_VARIABLES[role])?.get(item);
      return content === undefined ? [] : [[name, content]];
    });
  });
  return new Map(entries);
}

/** Release 0.8 stored no version in the record, and could leave a later release's record in place. Its job has this key. */
function isFromFirstRelease({ record, sidecarJob }: Survey): boolean {
  return record?.release === undefined || sidecarJob?.meta.has("secrets_version") === true;
}
