/**
 * What we write into the Nomad meta of our jobs: the request, and the decision that chose the node. The job is the only
 * record of a placement, so a sidecar that is killed loses nothing, and any other one can continue. Nomad shows meta to
 * the task as NOMAD_META_… variables. The request's env is not in it, because it can contain secrets.
 */
import {
  as,
  type Field,
  int,
  list,
  matching,
  MAX_U32,
  message,
  name,
  type Of,
  optional,
} from "../../beacon/records/fields.js";
import { NAME_RULE } from "../../beacon/records/record.js";
import { omitUndefined } from "../../beacon/omit-undefined.js";
import { json, lax, named } from "../json-fields.js";

/** Begins the IDs of our jobs; the rest is made from the request ID. */
export const JOB_PREFIX = "ibrl-";
/** Begins the names in meta. */
const META_PREFIX = "ibrl_";

/** Nomad's default, and that of the templates. */
export const DEFAULT_KILL_MS = 5_000;

/** The policy of the request, in base64. */
export const POLICY_META = "ibrl_policy";

/** Outgoing Mbit/s that are kept for each allocation of the job. Anybody's job can have it. */
export const BANDWIDTH_META = "ibrl_bandwidth_mbit";
export const MAX_BANDWIDTH_MBIT = 1_000_000;

/** What the job is promised, in kbit/s. 0: nothing, or a text that is no such number. */
export function promisedKbit(meta: ReadonlyMap<string, string>): number {
  return kbitIn(meta.get(BANDWIDTH_META));
}

function kbitIn(text = "0"): number {
  const mbit = Number(text);
  return mbit > 0 && mbit <= MAX_BANDWIDTH_MBIT ? Math.round(mbit * 1_000) : 0;
}

/** What a signed record can contain and a terminal can show. */
export const IMAGE_REF = /^[\x21-\x7e]{1,1024}$/;
export const REQUEST_ID = /^[A-Za-z0-9][A-Za-z0-9._:-]{0,63}$/;
/** A name for people. It cannot be taken for the ID of a workload, an allocation or a decision. */
export const WORKLOAD_NAME = /^(?!ibrl-|[0-9a-f-]{8,}$)[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/;
const DECISION_ID = /^[0-9a-f]{32}$/;
export const MAX_PORTS = 64;
const MAX_TRIED = 64;
const MAX_PASSED_OVER = 10;
const MAX_REASON = 300;

export interface PassedOver {
  node: string;
  reason: string;
}

const count = int(MAX_U32);
const port = int(65_535, 1);

const placed = {
  /** Consul's name of the node. */
  node: name,
  /** Unix milliseconds, by the clock of the sidecar that placed it. */
  atMs: int(),
  /** How often it moved without a lasting run in between; 0 for the first placement. */
  moves: count,
  /** The nodes that it was on during these moves. */
  tried: list(name, MAX_TRIED),
  /** After how long a client that lost the servers stops it; 0 if a second copy is allowed. */
  stopAfterMs: count,
  /** How long its tasks then have to end by themselves. */
  killMs: count,
  /** If Nomad starts it again on this node, it has this version of the job, and stops after this time. */
  again: lax(named({ version: count, stopAfterMs: count })),
  /** Better nodes that could not run it. Absent if there were none. */
  passedOver: {
    read: (value: unknown) => passedOverIn(value).passedOver,
    write: (value: readonly PassedOver[]) => value,
  } as Field<readonly PassedOver[] | undefined>,
};
/** Where the job is, and how it got there. */
export interface Placed extends Of<typeof placed> {}

const asked = named({
  imageRef: matching(IMAGE_REF),
  cores: count,
  memoryMb: count,
  ports: list(named({ host: port, workload: port }), MAX_PORTS),
});
/** A WorkloadSource, as signed records have it. */
const source = as(
  message(
    {
      requestId: matching(REQUEST_ID),
      name: lax(matching(WORKLOAD_NAME)),
      decisionId: matching(DECISION_ID),
      generation: json(int(MAX_U32, 1)),
      order: json(asked),
      allowOverlap: { read: (text: unknown) => text === "true", write: String } as Field<boolean>,
    },
    undefined,
    META_PREFIX,
  ),
  ({ order, ...others }) => ({ ...others, ...order }),
  ({ imageRef, cores, memoryMb, ports, ...others }) => ({ ...others, order: { imageRef, cores, memoryMb, ports } }),
);

const fields = {
  source: { ...source, wire: "" },
  orderHash: matching(/^\w+$/),
  /** What is reserved of the node's CPU. Absent in jobs of older versions: 1,000 for each core. */
  cpuMhz: lax(json(count)),
  /** Absent or 0: nothing was promised. */
  bandwidthMbit: {
    read: (text) => kbitIn(text as string | undefined) / 1_000 || undefined,
    write: (mbit) => (mbit === 0 ? undefined : String(mbit)),
  } as Field<number | undefined>,
  /** It runs once. Absent or false for a service. */
  batch: {
    read: (text) => text === "true" || undefined,
    write: (isBatch) => (isBatch ? "true" : undefined),
  } as Field<boolean | undefined>,
  /** The request's own policy file. */
  policy: optional<Uint8Array>({
    read: (text) => Buffer.from(text as string, "base64"),
    write: (bytes) => Buffer.from(bytes).toString("base64"),
  }),
  /** Absent in jobs that other programs wrote: they are not moved. */
  placed: lax(json(named(placed))),
};
export interface JobMeta extends Of<typeof fields> {}
const META = message(fields, undefined, META_PREFIX);

export function metaOf(meta: JobMeta): Record<string, string> {
  return omitUndefined(META.write(meta) as Record<string, string>);
}

/** Undefined if the job is not ours, whatever its name is. Everybody who may submit jobs can write this. */
export function readMeta(meta: ReadonlyMap<string, string>): JobMeta | undefined {
  return lax(META).read(Object.fromEntries(meta));
}

/** A short text for each node, because Nomad gives meta to the workload as environment variables. */
export function passedOverIn(value: unknown): { passedOver?: readonly PassedOver[] } {
  const all = (Array.isArray(value) ? value : []).flatMap((each: unknown) => {
    const { node, reason } = (each ?? {}) as Record<string, unknown>;
    return typeof node === "string" && NAME_RULE.test(node) && typeof reason === "string"
      ? [{ node, reason: reason.slice(0, MAX_REASON) }]
      : [];
  });
  return all.length === 0 ? {} : { passedOver: all.slice(-MAX_PASSED_OVER) };
}
