/** Defines the flags of the commands that start a workload, and builds the spawn request from them. */
import { randomUUID } from "node:crypto";
import { Flags, type Interfaces } from "@oclif/core";
import type { SpawnRequest } from "../../../features/pinned-workloads/api/workload-client.js";
import { trimAndUnquote } from "../../../base/node/setting-text.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import { parseQuantity, type QuantityUnit } from "../../../runtime/settings/setting-values.js";
import { PlacementError } from "../../../features/placement/placement-error.js";
import { parseImageReference } from "../../../features/pinned-workloads/job/reference.js";
import { readTargets } from "../../../features/placement/targets/read-targets.js";
import { selectorsOf } from "../../../features/placement/targets/target.js";
import { MHZ_PER_CORE, parseSpawnRequest } from "../../../features/pinned-workloads/spawn-order.js";
import { UsageError } from "../../command/failure.js";
import { policyFlag, warnOfTargets } from "../decisions/live-decision.js";
import { loadPolicy } from "../policies/policy-source.js";
import { type PlacementSource, withPlacementSource } from "../../sources/placement-source.js";
import { readNodes } from "../../sources/source.js";
import { repeatable } from "../../command/flags/flags.js";
import type { SidecarFlags } from "../../command/flags/sidecar-flags.js";

/** Defines a flag that takes an integer with an optional unit. parseSpawnRequest checks its range later. */
const quantityFlag = (unit: QuantityUnit, examples: string) =>
  Flags.custom<number>({
    parse: async (text) => {
      const number = /^-\d+$/.test(text) ? Number(text) : parseQuantity(trimAndUnquote(text), unit);
      if (Number.isInteger(number)) return number;
      throw new UsageError(`${JSON.stringify(text)} is not an amount such as ${examples}.`);
    },
  });

export const workloadFlags = {
  "image-ref": Flags.string({
    summary: "Container image, or DRIVER://PATH for a program.",
    required: true,
    helpValue: "REF",
  }),
  name: Flags.string({
    summary:
      "Name of the workload in listings. " +
      "If the name is unique, other commands accept it in place of the workload ID.",
    helpValue: "web",
  }),
  ports: Flags.string({
    summary: "Port mappings as HOST:WORKLOAD, separated by commas. With auto:3000, Nomad chooses the host port.",
    ...repeatable,
    helpValue: "443:3000",
  }),
  cpu: Flags.string({
    summary: "Number of CPU cores. Fractions such as 0.25 are allowed.",
    default: "1",
    helpValue: "N",
  }),
  mem: quantityFlag(
    "MiB",
    "256, 256MB or 2GB",
  )({ summary: "Memory in MB, or with a unit, such as 2GB.", default: 512 }),
  bandwidth: quantityFlag(
    "Mbit/s",
    "100, 100Mbit or 1Gbit",
  )({
    summary:
      "Outgoing bandwidth (Mbit/s) to reserve for the workload on its node. " +
      "The reservation does not limit what the workload can send.",
    helpValue: "N",
  }),
  env: Flags.string({
    summary: "Environment variable for the workload. Repeatable.",
    ...repeatable,
    helpValue: "NAME=value",
  }),
  policy: Flags.string(policyFlag),
  "request-id": Flags.string({
    summary:
      "ID that makes this command safe to repeat: the same ID never starts a second workload. Default: a random ID.",
    helpValue: "ID",
  }),
};

/** Builds and validates the spawn request. Rejects with UsageError or ApiError. */
export async function spawnRequest(
  flags: SidecarFlags & Interfaces.InferredFlags<typeof workloadFlags>,
  more: Partial<Record<"dry_run" | "allow_overlap" | "batch", boolean>>,
): Promise<SpawnRequest & { policy?: Uint8Array }> {
  const { ports, dynamicPorts } = parsePorts(flags.ports ?? []);
  // An empty ID is probably an unset shell variable. Generating one instead would make a retry start a second workload.
  if (flags["request-id"] === "") throw new UsageError("--request-id is empty. Check for an unset shell variable.");
  const { policy } = flags;
  const request = omitUndefined({
    image_ref: flags["image-ref"],
    ...parseCpu(flags.cpu),
    memory: flags.mem,
    ports,
    dynamic_ports: dynamicPorts,
    env: flags.env ?? [],
    request_id: flags["request-id"] ?? randomUUID(),
    ...more,
    name: flags.name,
    bandwidth_mbit: flags.bandwidth,
    policy:
      policy === undefined ? undefined : await withPlacementSource(flags, (source) => loadSpawnPolicy(policy, source)),
  });
  return { ...request, image_ref: validateAndGetImageRef(request) };
}

/** Returns the policy's bytes, and warns of a service that the sidecar cannot place the workload near. */
async function loadSpawnPolicy(policy: string, source: PlacementSource): Promise<Uint8Array> {
  const { bytes, evaluator } = await loadPolicy(policy, source.stored);
  const names = selectorsOf({ spawn: evaluator });
  if (names.length > 0) warnOfTargets(await readTargets(source, names, { nodes: await readNodes(source) }));
  return bytes;
}

/**
 * Parses --cpu. The request's `cores` field is an integer, so a fractional value is rounded up in `cores`, and is also
 * sent as MHz in `cpu_mhz`. Throws UsageError.
 */
function parseCpu(text: string): { cores: number; cpu_mhz?: number } {
  const cores = /^-?(\d{1,6}\.?|\d{0,6}\.\d{1,3})$/.test(trimAndUnquote(text)) ? Number(trimAndUnquote(text)) : NaN;
  if (Number.isNaN(cores))
    throw new UsageError(`--cpu: ${JSON.stringify(text)} is not a number of cores, such as 2 or 0.25`);
  return Number.isInteger(cores) ? { cores } : { cores: Math.ceil(cores), cpu_mhz: Math.round(cores * MHZ_PER_CORE) };
}

/**
 * Parses HOST:WORKLOAD port pairs such as `443:3000,auto:8080`. parseSpawnRequest checks the ranges later. Throws
 * UsageError.
 */
function parsePorts(flags: readonly string[]): { ports: Record<string, number>; dynamicPorts: number[] } {
  const ports: Record<string, number> = {};
  const dynamicPorts: number[] = [];
  for (const pair of flags.flatMap((flag) => flag.replace(/,\s*$/, "").split(","))) {
    const [, host, workload] = /^(auto|-?\d{1,10}):(-?\d{1,10})$/.exec(pair.trim()) ?? [];
    if (host === undefined || workload === undefined)
      throw new UsageError(`--ports: ${JSON.stringify(pair)} is not HOST:WORKLOAD, such as 443:3000 or auto:3000`);
    if (host in ports) throw new UsageError(`--ports: host port ${host} is used twice`);
    if (host === "auto") dynamicPorts.push(Number(workload));
    else ports[host] = Number(workload);
  }
  return { ports, dynamicPorts };
}

/**
 * Validates the request before it is sent, because a negative number would wrap around on the wire. Returns the image
 * reference in the normalized form that every sidecar understands. Throws UsageError.
 */
function validateAndGetImageRef(request: Parameters<typeof parseSpawnRequest>[0]): string {
  try {
    const { imageRef } = parseSpawnRequest(request, randomUUID);
    parseImageReference(imageRef);
    return imageRef;
  } catch (error) {
    throw error instanceof PlacementError ? new UsageError(error.message) : error;
  }
}
