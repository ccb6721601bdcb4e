/** Flags of the commands that start a workload, and the request that they make. */
import { randomUUID } from "node:crypto";
import { Flags, type Interfaces } from "@oclif/core";
import type { SpawnRequest } from "../../features/placement/api/workload-client.js";
import { typed } from "../../agents/typed-text.js";
import { omitUndefined } from "../../beacon/omit-undefined.js";
import { parseQuantity, type QuantityUnit } from "../../runtime/setting-values.js";
import { PlacementError } from "../../features/placement/placement-error.js";
import { readReference } from "../../features/placement/job/reference.js";
import { MHZ_PER_CORE, readSpawn } from "../../features/placement/spawn-order.js";
import { UsageError } from "../command/failure.js";
import { policyFlag } from "../sources/live-decision.js";
import { loadPolicy } from "../sources/policy-source.js";
import { withSource } from "../sources/source.js";
import { repeatable } from "./flags.js";
import type { SidecarFlags } from "./sidecar-flags.js";

/** A whole number, with or without a unit. Its range is checked by spawn-order.ts. */
const quantity = (unit: QuantityUnit, examples: string) =>
  Flags.custom<number>({
    parse: async (text) => {
      const number = /^-\d+$/.test(text) ? Number(text) : parseQuantity(typed(text), unit);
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
    summary: "Name that lists show. Commands that take a workload ID take it too, if only one workload has it.",
    helpValue: "web",
  }),
  ports: Flags.string({
    summary: "Host port and workload port, several separated by commas. With auto:3000 Nomad chooses the host port.",
    ...repeatable,
    helpValue: "443:3000",
  }),
  cpu: Flags.string({
    summary: "CPU cores. Parts of a core are possible, such as 0.25.",
    default: "1",
    helpValue: "N",
  }),
  mem: quantity("MiB", "256, 256MB or 2GB")({ summary: "Memory in MB, or with a unit, such as 2GB.", default: 512 }),
  bandwidth: quantity(
    "Mbit/s",
    "100, 100Mbit or 1Gbit",
  )({
    summary: "Outgoing bandwidth (Mbit/s) to keep for it on its node. It may send more: nothing is limited.",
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
      "ID that makes this command safe to repeat: the same ID never starts a second workload. Default: a new one.",
    helpValue: "ID",
  }),
};

/** Rejects with UsageError or ApiError. */
export async function spawnRequest(
  flags: SidecarFlags & Interfaces.InferredFlags<typeof workloadFlags>,
  more: Partial<Record<"dry_run" | "allow_overlap" | "batch", boolean>>,
): Promise<SpawnRequest & { policy?: Uint8Array }> {
  const { ports, dynamicPorts } = portsIn(flags.ports ?? []);
  // An empty ID is most likely an unset variable. A new one for each attempt would start a second workload.
  if (flags["request-id"] === "") throw new UsageError("--request-id is empty. Is a variable not set?");
  const { policy } = flags;
  const request = omitUndefined({
    image_ref: flags["image-ref"],
    ...cpuOf(flags.cpu),
    memory: flags.mem,
    ports,
    dynamic_ports: dynamicPorts,
    env: flags.env ?? [],
    request_id: flags["request-id"] ?? randomUUID(),
    ...more,
    name: flags.name,
    bandwidth_mbit: flags.bandwidth,
    policy:
      policy === undefined ? undefined : (await withSource(flags, ({ stored }) => loadPolicy(policy, stored))).bytes,
  });
  return { ...request, image_ref: checkedReference(request) };
}

/** Whole cores are enough for most requests, and older sidecars know only those. Throws UsageError. */
function cpuOf(text: string): { cores: number; cpu_mhz?: number } {
  const cores = /^-?(\d{1,6}\.?|\d{0,6}\.\d{1,3})$/.test(typed(text)) ? Number(typed(text)) : NaN;
  if (Number.isNaN(cores))
    throw new UsageError(`--cpu: ${JSON.stringify(text)} is not a number of cores, such as 2 or 0.25`);
  return Number.isInteger(cores) ? { cores } : { cores: Math.ceil(cores), cpu_mhz: Math.round(cores * MHZ_PER_CORE) };
}

/** `443:3000,auto:8080`: host port to workload port. Their ranges are checked by spawn-order.ts. Throws UsageError. */
function portsIn(flags: readonly string[]): { ports: Record<string, number>; dynamicPorts: number[] } {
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
 * Checks the request also here, since a negative number would reach the sidecar as another number. The image reference
 * as every sidecar reads it. Throws UsageError.
 */
function checkedReference(request: Parameters<typeof readSpawn>[0]): string {
  try {
    const { imageRef } = readSpawn(request, randomUUID);
    readReference(imageRef);
    return imageRef;
  } catch (error) {
    throw error instanceof PlacementError ? new UsageError(error.message) : error;
  }
}
