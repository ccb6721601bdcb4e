/**
 * Declares each stored choice of `hypercore install` that one flag sets. The command's flags, the record's fields and the
 * defaults of a new install all come from this table.
 */
import { Flags, type Interfaces } from "@oclif/core";
import * as json from "../../base/json/json-fields.js";
import type { Field, RecordOf } from "../../base/fields.js";
import { repeatable } from "../command/flags/flags.js";

interface Choice<T> {
  field: Field<T>;
  /** The value in a new install, and after a flag with an empty value. */
  initial: NoInfer<T>;
  /** True if every release stores the choice. Otherwise a record without it has the initial value. */
  isInEveryRecord?: true;
  flagName: string;
  /** A flag without a default, because a default would replace the stored value in every run. */
  flag: Interfaces.Flag<NoInfer<T extends readonly (infer Item)[] ? Item[] : T> | undefined>;
}

const choice = <T>(declared: Choice<T>) => declared;

const CHOICES = {
  sidecarMemoryMb: choice({
    field: json.count,
    initial: 192,
    flagName: "sidecar-memory",
    flag: Flags.integer({
      helpGroup: "Settings",
      helpValue: "MB",
      summary: "Memory of each sidecar. The plan recommends a size for a large cluster. Default: 192.",
      min: 128,
      max: 4_096,
    }),
  }),
  hasPlacement: choice({
    field: json.boolean,
    initial: true,
    isInEveryRecord: true,
    flagName: "placement",
    flag: toggle("Placement", "Run the controllers, which rank the clients and need broad permissions. Default: yes."),
  }),
  followNamespaces: choice({
    field: json.array(json.text),
    initial: [],
    isInEveryRecord: true,
    flagName: "follow-namespace",
    flag: list(
      "Placement",
      "NAME",
      "Additional Nomad namespace in which IBRL may move the jobs that ask for it in their meta. It selects no job.",
    ),
  }),
  datacenters: choice({
    field: json.array(json.text),
    initial: ["*"],
    isInEveryRecord: true,
    flagName: "nomad-datacenter",
    flag: list("Clients", "NAME", "Nomad datacenter that gets sidecars. Default: all."),
  }),
  pool: choice({
    field: json.text,
    initial: "all",
    isInEveryRecord: true,
    flagName: "node-pool",
    flag: text("Clients", "NAME", "Node pool that gets sidecars. Default: all."),
  }),
  mayCreateVolumes: choice({
    field: json.boolean,
    initial: false,
    isInEveryRecord: true,
    flagName: "create-volumes",
    flag: toggle(
      "Program",
      "With --url, create volumes on new clients automatically, even if that is unsafe on your Nomad version.",
    ),
  }),
};

const entries = Object.entries(CHOICES);

export const CHOICE_FLAGS: object = Object.fromEntries(entries.map(([, { flagName, flag }]) => [flagName, flag]));

export const CHOICE_FIELDS = Object.fromEntries(
  entries.map(([name, { field, initial, isInEveryRecord }]) => [
    name,
    isInEveryRecord ? field : json.field((value) => field.read(value ?? initial)),
  ]),
) as { [Name in keyof typeof CHOICES]: (typeof CHOICES)[Name]["field"] };

type FlagChoices = RecordOf<typeof CHOICE_FIELDS>;

export const INITIAL_CHOICES = Object.fromEntries(entries.map(([name, { initial }]) => [name, initial])) as FlagChoices;

/** Returns only the choices whose flag is given. */
export function choicesIn(flags: Readonly<Record<string, unknown>>): Partial<FlagChoices> {
  const given = entries.filter(([, { flagName }]) => flags[flagName] !== undefined);
  return Object.fromEntries(
    given.map(([name, { flagName, initial }]) => [name, unlessEmpty(flags[flagName]) ?? initial]),
  );
}

function unlessEmpty(value: unknown): unknown {
  if (!Array.isArray(value)) return value === "" ? undefined : value;
  const names = splitNames(value as string[]);
  return names.length === 0 ? undefined : names;
}

export function splitNames(values: readonly string[]): string[] {
  return values.flatMap((value) => value.split(",").map((name) => name.trim())).filter(Boolean);
}

export function text(helpGroup: string, helpValue: string, summary: string) {
  return Flags.string({ helpGroup, helpValue, summary });
}

export function list(helpGroup: string, helpValue: string, summary: string) {
  return Flags.string({ helpGroup, helpValue, summary: `${summary} Repeatable.`, ...repeatable });
}

export function toggle(helpGroup: string, summary: string) {
  return Flags.boolean<boolean | undefined>({ helpGroup, summary, allowNo: true });
}
