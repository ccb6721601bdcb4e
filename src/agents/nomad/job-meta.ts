/**
 * Encodes and decodes the `meta` block of the Nomad jobs that the sidecar places. The block holds the user's request
 * and the decision that chose the node. All state of a placement is in the job, so any sidecar can take over from one
 * that is killed.
 *
 * Nomad passes the block to the task as NOMAD_META_… variables. The request's environment is not stored in it, because
 * it can contain secrets.
 */
import { converted, type Field, matching, MAX_U32, message, name, type RecordOf, optional } from "../../base/fields.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import {
  array,
  count,
  integer,
  jsonString,
  lenient,
  mapped,
  object,
  string,
  validItems,
} from "../../base/json/json-fields.js";

/**
 * The ID of every Nomad job that the sidecar places starts with this prefix. The rest is derived from the ID of the
 * Spawn request.
 */
export const JOB_PREFIX = "ibrl-";
/** All of the sidecar's keys in a job's `meta` start with this prefix. */
const META_PREFIX = "ibrl_";

/** The default `kill_timeout` of Nomad and of the job templates. */
export const DEFAULT_KILL_TIMEOUT_MS = 5_000;

/** The key in a job's `meta` that holds, in base64, the placement policy file that came with the Spawn request. */
export const POLICY_META_KEY = "ibrl_policy";

/**
 * The `meta` key that reserves outgoing bandwidth, in Mbit/s, for each allocation of a job. Any Nomad job can set it.
 */
export const BANDWIDTH_META_KEY = "ibrl_bandwidth_mbit";
export const MAX_BANDWIDTH_MBIT = 1_000_000;

/** Returns the bandwidth that the job's `meta` reserves, in kbit/s. Returns 0 if the key is absent or invalid. */
export function reservedBandwidthKbit(meta: ReadonlyMap<string, string>): number {
  return parseMbitAsKbit(meta.get(BANDWIDTH_META_KEY));
}

function parseMbitAsKbit(text = "0"): number {
  const mbit = Number(text);
  return mbit > 0 && mbit <= MAX_BANDWIDTH_MBIT ? Math.round(mbit * 1_000) : 0;
}

/** An image reference is limited to printable ASCII, so that it is safe in signed records and in terminals. */
export const IMAGE_REF = /^[\x21-\x7e]{1,1024}$/;
export const REQUEST_ID = /^[A-Za-z0-9][A-Za-z0-9._:-]{0,63}$/;
/**
 * Matches the name that a user can give a workload. The pattern excludes anything that looks like the ID of a job, an
 * allocation or a placement decision.
 */
export const WORKLOAD_NAME = /^(?!ibrl-|[0-9a-f-]{8,}$)[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/;
const DECISION_ID_PATTERN = /^[0-9a-f]{32}$/;
export const MAX_PORTS = 64;
const MAX_FAILED_NODES = 64;
const MAX_PASSED_OVER_NODES = 10;
const MAX_PASSED_OVER_REASON_LENGTH = 300;

export interface PassedOverNode {
  node: string;
  reason: string;
}

const uint32Field = integer(0, MAX_U32);
const portField = integer(1, 65_535);
const shortReason = mapped(string, (reason) => reason.slice(0, MAX_PASSED_OVER_REASON_LENGTH));
const passedOverNodes = lenient(validItems(object({ node: name, reason: shortReason })));

const PLACEMENT_META_FIELDS = {
  /** The node's name in Consul. */
  node: name,
  /** The job was placed at this time, in Unix milliseconds by the clock of the placing sidecar. */
  atMs: count,
  /**
   * 0 for the first placement and at least 1 after a move to another node. It grows with each consecutive move that the
   * job's own failure caused.
   */
  moves: uint32Field,
  /** The job failed on these nodes in its current series of failures. */
  tried: array(name, MAX_FAILED_NODES),
  /**
   * A Nomad client that is disconnected from the servers stops the job after this time. The value is 0 if the job may
   * run twice at once, and so is never stopped.
   */
  stopAfterMs: uint32Field,
  /** When a disconnected Nomad client stops the job, its tasks have this time to exit before they are killed. */
  killMs: uint32Field,
  /**
   * Set if the job was restarted on the same node. It has the job version of that restart, and the delay after which a
   * disconnected client stops that version.
   */
  again: lenient(object({ version: uint32Field, stopAfterMs: uint32Field })),
  /** The nodes that ranked higher than the chosen node but could not run the job. Absent if there were none. */
  passedOver: {
    read: (value: unknown) => parsePassedOver(value).passedOver,
    write: (value: readonly PassedOverNode[]) => value,
  } as Field<readonly PassedOverNode[] | undefined>,
};
/** Records the node on which a job is placed, and the moves that led there. */
export interface PlacementMeta extends RecordOf<typeof PLACEMENT_META_FIELDS> {}

const WORKLOAD_SPEC_CODEC = object({
  imageRef: matching(IMAGE_REF),
  cores: uint32Field,
  memoryMb: uint32Field,
  ports: array(object({ host: portField, workload: portField }), MAX_PORTS),
});
/**
 * Converts between the keys of a job's `meta` and the Spawn request, in the form (WorkloadSource) that signed records
 * use.
 */
const WORKLOAD_SOURCE_CODEC = converted(
  message(
    {
      requestId: matching(REQUEST_ID),
      name: lenient(matching(WORKLOAD_NAME)),
      decisionId: matching(DECISION_ID_PATTERN),
      generation: jsonString(integer(1, MAX_U32)),
      order: jsonString(WORKLOAD_SPEC_CODEC),
      allowOverlap: { read: (text: unknown) => text === "true", write: String } as Field<boolean>,
    },
    undefined,
    META_PREFIX,
  ),
  ({ order, ...others }) => ({ ...others, ...order }),
  ({ imageRef, cores, memoryMb, ports, ...others }) => ({ ...others, order: { imageRef, cores, memoryMb, ports } }),
);

const JOB_META_FIELDS = {
  source: { ...WORKLOAD_SOURCE_CODEC, wire: "" },
  orderHash: matching(/^\w+$/),
  /** The job reserves this much CPU. If the field is absent, the job reserves 1,000 MHz per core. */
  cpuMhz: lenient(jsonString(uint32Field)),
  /** Absent or 0 if the job reserves no bandwidth. */
  bandwidthMbit: {
    read: (text) => parseMbitAsKbit(text as string | undefined) / 1_000 || undefined,
    write: (mbit) => (mbit === 0 ? undefined : String(mbit)),
  } as Field<number | undefined>,
  /** True for a batch job, which runs once. It is absent or false for a service. */
  batch: {
    read: (text) => text === "true" || undefined,
    write: (isBatch) => (isBatch ? "true" : undefined),
  } as Field<boolean | undefined>,
  /** The bytes of the placement policy file that came with the Spawn request, if any. */
  policy: optional<Uint8Array>({
    read: (text) => Buffer.from(text as string, "base64"),
    write: (bytes) => Buffer.from(bytes).toString("base64"),
  }),
  /** Absent in jobs that other programs wrote. The sidecar does not move those jobs. */
  placed: lenient(jsonString(object(PLACEMENT_META_FIELDS))),
};
export interface JobMeta extends RecordOf<typeof JOB_META_FIELDS> {}
const META_CODEC = message(JOB_META_FIELDS, undefined, META_PREFIX);

export function encodeJobMeta(meta: JobMeta): Record<string, string> {
  return omitUndefined(META_CODEC.write(meta) as Record<string, string>);
}

/**
 * Returns undefined if the `meta` does not belong to a job that a sidecar placed. The result is untrusted: anyone who
 * may submit jobs can write it.
 */
export function decodeJobMeta(meta: ReadonlyMap<string, string>): JobMeta | undefined {
  return lenient(META_CODEC).read(Object.fromEntries(meta));
}

/**
 * Validates and truncates the list of higher-ranked nodes that could not run the job. The list must be short, because
 * Nomad passes it to the task in an environment variable.
 */
export function parsePassedOver(value: unknown): { passedOver?: readonly PassedOverNode[] } {
  const all = passedOverNodes.read(value) ?? [];
  return all.length === 0 ? {} : { passedOver: all.slice(-MAX_PASSED_OVER_NODES) };
}
