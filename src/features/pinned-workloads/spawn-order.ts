/**
 * Validates a spawn request from protobuf, JSON or the command line. Each error names the field and its valid range.
 */
import { hash } from "node:crypto";
import { IMAGE_REF, MAX_BANDWIDTH_MBIT, MAX_PORTS, REQUEST_ID, WORKLOAD_NAME } from "../../agents/nomad/job-meta.js";
import { trimAndUnquote } from "../../base/node/setting-text.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import { MAX_STORED_POLICY_BYTES } from "../../policy/stored-policy.js";
import { normalizeReference } from "./job/reference.js";
import { invalidFieldError } from "../placement/placement-error.js";

/** A spec is a spawn request after validation, with defaults filled in. */
export interface SpawnSpec extends ReturnType<typeof parseSpawnRequest> {}

const SPAWN_FIELDS = [
  "image_ref",
  "cores",
  "memory",
  "ports",
  "dynamic_ports",
  "env",
  "dry_run",
  "policy",
  "request_id",
  "allow_overlap",
  "batch",
  "cpu_mhz",
  "bandwidth_mbit",
  "name",
] as const;
export type RawSpawnRequest = Partial<Record<(typeof SPAWN_FIELDS)[number], unknown>>;

export const SPAWN_LIMITS = {
  cores: 512,
  memoryMb: 4_194_304,
  ports: MAX_PORTS,
  env: 256,
  envBytes: 32_768,
  policyBytes: MAX_STORED_POLICY_BYTES,
} as const;
/** Nomad reserves CPU in MHz, and a core counts as this many on every machine. A template can use {{cores}} instead. */
export const MHZ_PER_CORE = 1_000;
const MIN_CPU_MHZ = 10;
/** Nomad accepts no smaller memory limit. */
const MIN_MEMORY_MB = 10;
const ENV_NAME = /^[A-Za-z_][A-Za-z0-9_]*$/;
/** These names are refused as environment variables, because they have a special meaning in a JavaScript object. */
const RESERVED_ENV_NAMES: ReadonlySet<string> = new Set(["__proto__", "constructor", "prototype"]);

/**
 * Rejects unknown fields and an empty request ID in a JSON request. A mistyped field would otherwise be ignored, and an
 * empty ID usually comes from an unset variable. Throws PlacementError `invalid`.
 */
export function checkJsonFields(raw: Readonly<Record<string, unknown>>): void {
  const unknown = Object.keys(raw).find((name) => !SPAWN_FIELDS.some((field) => field === name));
  if (unknown !== undefined)
    throw invalidFieldError(
      JSON.stringify(unknown.slice(0, 80)),
      `is not a field of a spawn request. Fields: ${SPAWN_FIELDS.join(", ")}`,
    );
  if (raw["request_id"] === "") throw invalidFieldError("request_id", "is empty. Leave it out to get a new one");
}

/**
 * Validates the request and fills in defaults. It calls `newId` if the request has no ID. Throws PlacementError
 * `invalid`.
 */
export function parseSpawnRequest(raw: RawSpawnRequest, newId: () => string) {
  const imageRef = parseImageRef(raw.image_ref);
  const cores = parseInteger("cores", raw.cores, 1, SPAWN_LIMITS.cores);
  const order = {
    imageRef,
    cores,
    /**
     * Nomad reserves this much CPU. A request with 0 gets the default, because protobuf encodes an absent number as 0.
     */
    cpuMhz:
      (raw.cpu_mhz ?? 0) === 0
        ? cores * MHZ_PER_CORE
        : parseInteger("cpu_mhz", raw.cpu_mhz, MIN_CPU_MHZ, SPAWN_LIMITS.cores * MHZ_PER_CORE),
    memoryMb: parseInteger("memory", raw.memory, MIN_MEMORY_MB, SPAWN_LIMITS.memoryMb, " (megabytes)"),
    /** The outgoing bandwidth that is reserved for the workload. 0 reserves none. */
    bandwidthMbit: parseInteger("bandwidth_mbit", raw.bandwidth_mbit ?? 0, 0, MAX_BANDWIDTH_MBIT, " (Mbit/s)"),
    /** The ports are sorted by host port. */
    ports: parsePorts(raw.ports),
    /** Nomad chooses the host port for each of these workload ports. The list is sorted. */
    dynamicPorts: parseList("dynamic_ports", raw.dynamic_ports, SPAWN_LIMITS.ports)
      .map((port) => parseInteger("dynamic_ports", port, 1, 65_535))
      .sort((a, b) => a - b),
    env: parseEnv(raw.env),
    dryRun: parseBoolean("dry_run", raw.dry_run),
    /** Requests with the same ID refer to the same workload. */
    requestId: parseRequestId(raw.request_id, newId),
    /** If this is true, the old and the new allocation may both run for a while during a move. */
    allowOverlap: parseBoolean("allow_overlap", raw.allow_overlap),
    /** If this is true, the program runs once to its end and is not restarted. */
    batch: parseBoolean("batch", raw.batch),
  };
  const workloadPorts = [...order.ports.map(({ workload }) => workload), ...order.dynamicPorts];
  if (new Set(workloadPorts).size < workloadPorts.length)
    throw invalidFieldError("ports", "must not list a workload port twice, because each can have only one host port");
  return omitUndefined({
    ...order,
    policy: parsePolicy(raw.policy),
    /** The name is only a label for people, so it is not part of the request's hash. */
    name: parseWorkloadName(raw.name),
  });
}

/** Returns the SHA-256 of the request in hex. Two requests with the same hash ask for the same workload. */
export function hashSpawnSpec(order: SpawnSpec): string {
  const fields = [
    order.imageRef,
    order.cores,
    order.memoryMb,
    order.ports,
    order.dynamicPorts,
    order.env,
    Buffer.from(order.policy ?? []).toString("base64"),
    order.allowOverlap,
    // A default value adds nothing to the hash. The format must not change, because running jobs store it.
    ...(order.batch ? ["batch"] : []),
    ...(order.cpuMhz === order.cores * MHZ_PER_CORE ? [] : [order.cpuMhz]),
    ...(order.bandwidthMbit === 0 ? [] : [`${order.bandwidthMbit} Mbit/s`]),
  ];
  return hash("sha256", JSON.stringify(fields));
}

function parseImageRef(value: unknown): string {
  if (typeof value !== "string" || value === "")
    throw invalidFieldError(
      "image_ref",
      "is missing. Use an image such as nginx:1.27, or a program such as exec:///usr/bin/python3?arg=-V",
    );
  const reference = normalizeReference(trimAndUnquote(value));
  if (/\s/.test(reference))
    throw invalidFieldError(
      "image_ref",
      "has a space. Write each argument as in raw_exec:///bin/sleep?arg=300, and a space in a path as %20",
    );
  if (!IMAGE_REF.test(reference))
    throw invalidFieldError("image_ref", "must have 1 to 1024 ASCII characters. Write other characters as %XX");
  return reference;
}

function parseRequestId(value: unknown, newId: () => string): string {
  if ((value ?? "") === "") return newId();
  if (typeof value !== "string" || !REQUEST_ID.test(value))
    throw invalidFieldError("request_id", `must match ${REQUEST_ID}`);
  return value;
}

function parseWorkloadName(value: unknown): string | undefined {
  if ((value ?? "") === "") return undefined;
  if (typeof value === "string" && WORKLOAD_NAME.test(value)) return value;
  throw invalidFieldError(
    "name",
    `${describeValue(value)} is not a valid workload name. Use 1 to 64 letters, digits, ".", "_" and "-". The name must not look like an ID`,
  );
}

/** Parses an object that maps host ports, as decimal strings, to workload ports. */
function parsePorts(value: unknown) {
  const ports = value ?? {};
  if (typeof ports !== "object" || Array.isArray(ports))
    throw invalidFieldError("ports", 'must be an object of host port to workload port, such as {"8080": 80}');
  const entries = Object.entries(ports);
  if (entries.length > SPAWN_LIMITS.ports)
    throw invalidFieldError("ports", `can have at most ${SPAWN_LIMITS.ports} entries`);
  return entries
    .map(([host, workload]) => ({
      host: parseInteger("ports: the host port", /^-?\d{1,15}$/.test(host) ? Number(host) : host, 1, 65_535),
      workload: parseInteger("ports: the workload port", workload, 1, 65_535),
    }))
    .sort((a, b) => a.host - b.host);
}

function parseEnv(value: unknown): string[] {
  const env = parseList("env", value, SPAWN_LIMITS.env).map((entry) => {
    const name = typeof entry === "string" ? (entry.split("=", 1)[0] ?? "") : "";
    if (
      typeof entry !== "string" ||
      !entry.includes("=") ||
      !ENV_NAME.test(name) ||
      RESERVED_ENV_NAMES.has(name) ||
      entry.includes("\0")
    ) {
      throw invalidFieldError(
        "env",
        `${JSON.stringify(name)}: write NAME=value. A name has letters, digits and _, ` +
          `does not begin with a digit, and is none of ${[...RESERVED_ENV_NAMES].join(", ")}`,
      );
    }
    return entry;
  });
  if (Buffer.byteLength(env.join("\0")) > SPAWN_LIMITS.envBytes)
    throw invalidFieldError("env", `can have at most ${SPAWN_LIMITS.envBytes} bytes in total`);
  return env;
}

function parsePolicy(value: unknown): Uint8Array | undefined {
  if ((value ?? "") === "") return undefined;
  const bytes = typeof value === "string" ? decodePolicyText(value) : value;
  if (!(bytes instanceof Uint8Array))
    throw invalidFieldError(
      "policy",
      "must be the contents of a policy file, as text or base64. A policy name is not accepted here",
    );
  if (bytes.length > SPAWN_LIMITS.policyBytes)
    throw invalidFieldError("policy", `can have at most ${SPAWN_LIMITS.policyBytes} bytes`);
  return bytes.length === 0 ? undefined : bytes;
}

/**
 * Decodes a policy that JSON carries either as text or as base64. The text begins with "{", which base64 never
 * contains. Returns undefined for anything else, such as the name of a stored policy.
 */
function decodePolicyText(text: string): Uint8Array | undefined {
  if (text.trimStart().startsWith("{")) return Buffer.from(text);
  const bytes = Buffer.from(text, "base64");
  return bytes.includes("{") || bytes.includes("asm") ? bytes : undefined;
}

function parseInteger(field: string, value: unknown, min: number, max: number, unit = ""): number {
  if (typeof value !== "number" || !Number.isInteger(value) || value < min || value > max) {
    throw invalidFieldError(field, `${describeValue(value)} is not an integer from ${min} to ${max}${unit}`);
  }
  return value;
}

function parseList(field: string, value: unknown, maxEntries: number): unknown[] {
  const all = value ?? [];
  if (!Array.isArray(all)) throw invalidFieldError(field, "must be a list");
  if (all.length > maxEntries) throw invalidFieldError(field, `can have at most ${maxEntries} entries`);
  return all as unknown[];
}

function parseBoolean(field: string, value: unknown): boolean {
  const isSet = value ?? false;
  if (typeof isSet !== "boolean") throw invalidFieldError(field, "must be true or false");
  return isSet;
}

function describeValue(value: unknown): string {
  if (typeof value === "string") return JSON.stringify(value.slice(0, 40));
  if (typeof value === "number") return String(value);
  return (value ?? undefined) === undefined ? "nothing" : `a value of type ${typeof value}`;
}
