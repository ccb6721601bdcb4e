/** Stores an install's ID and the operator's choices in a Nomad variable, so that a later run needs no file or flag. */
import type { NomadAdmin } from "../../agents/nomad/admin/connect.js";
import { NomadError } from "../../agents/nomad/call.js";
import * as json from "../../base/json/json-fields.js";
import { type RecordOf, stringEnum } from "../../base/fields.js";
import { CommandError } from "../command/command-error.js";
import { CHOICE_FIELDS } from "./install-choices.js";

/** The path is outside nomad/jobs/, so no task can read it. */
export const RECORD_VARIABLE = "hypercore-ibrl/install";

/** The first release with an install did not record its version. */
export const FIRST_RELEASE = "0.8.0";

const strings = json.mapped(json.mapOf(json.string), (all): Readonly<Record<string, string>> =>
  Object.fromEntries(all),
);

export type Download = RecordOf<typeof downloadFields>;
const downloadFields = {
  /** Nomad's name of the CPU architecture. */
  architecture: json.text,
  url: json.text,
  sha256: json.text,
  release: json.withDefault(json.text, FIRST_RELEASE),
};

export type Choices = RecordOf<typeof choiceFields>;
const choiceFields = {
  ...CHOICE_FIELDS,
  /** The keys are environment variables. A setting that names a file has that file's path in the task. */
  settings: strings,
  /** The clients with these IDs get no sidecar. */
  excluded: json.array(json.text),
  priority: json.count,
  stagger: json.text,
  state: stringEnum(["volume", "sticky"]),
  /** Empty if the program is uploaded. */
  downloads: json.array(json.object(downloadFields)),
};

const versionFields = {
  /** The version of the command that wrote the choices. */
  release: json.optional(json.text),
  /** The item of each file and token in the role's Nomad variable. */
  items: json.optional(json.object({ sidecar: strings, controller: strings })),
};

export type Fallback = RecordOf<typeof fallbackFields>;
const fallbackFields = {
  choices: json.object(choiceFields),
  ...versionFields,
  sidecarDigest: json.text,
  /** Absent if there was no controller job. */
  controllerDigest: json.optional(json.text),
};

const storedRecord = json.versioned(
  json.object({
    id: json.checked<string>("an ID", (id) => /^[\da-f]{8}$/.test(String(id))),
    consulDatacenter: json.text,
    /** The choices are absent after an uninstall that has kept the keys and the data in Consul. */
    choices: json.optional(json.object(choiceFields)),
    ...versionFields,
    /** True if an uninstall has left the ranks and the eligibility of held clients to its next run. */
    hasRanksLeft: json.optional(json.boolean),
    /** The install as it last worked. A run removes it once its own jobs work. */
    fallback: json.optional(json.object(fallbackFields)),
  }),
);

export interface InstallRecord extends ReturnType<typeof storedRecord.read> {
  /** The variable's modify index, or 0 before the first write. */
  index: number;
}

/** Rejects with NomadError, or with CommandError if the variable is not a record. */
export async function readRecord(nomad: Pick<NomadAdmin, "variable">): Promise<InstallRecord | undefined> {
  const stored = await nomad.variable(RECORD_VARIABLE);
  if (stored === undefined) return undefined;
  const record = json.parse(stored.items.get("record"), storedRecord);
  if (record !== undefined) return { ...record, index: stored.index };
  throw new CommandError(
    "invalid-record",
    `The Nomad variable ${RECORD_VARIABLE} was edited, or written by a newer version of this command.`,
  );
}

/** Returns the new index. Rejects with CommandError if the record has changed since it was read, or with NomadError. */
export async function writeRecord(
  nomad: Pick<NomadAdmin, "putVariable">,
  { index, ...record }: InstallRecord,
): Promise<number> {
  try {
    return (await nomad.putVariable(RECORD_VARIABLE, new Map([["record", JSON.stringify({ v: 1, ...record })]]), index))
      .index;
  } catch (error) {
    throw error instanceof NomadError && error.fields.status === 409 ? stalePlanError() : error;
  }
}

export function stalePlanError(): CommandError {
  return new CommandError(
    "stale-plan",
    "The install has changed since this plan was made, so the plan was not applied. Run the command again.",
  );
}
