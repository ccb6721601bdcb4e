/** Derives this node's capabilities from its healthy Nomad drivers, from the host, and from --capability. */
import { canonicalCapabilities, isCapabilityName } from "../../beacon/records/capabilities.js";
import type { NomadNode } from "../../agents/nomad/api.js";
import type { HostRuntimes } from "./host.js";
import type { Reading } from "./reading.js";

const CONTAINER_DRIVERS: ReadonlySet<string> = new Set(["docker", "podman", "containerd-driver"]);
const VM_DRIVERS: ReadonlySet<string> = new Set(["qemu"]);

export interface DetectedCapabilities {
  /** The names are sorted and unique. */
  names: string[];
  /** The healthy drivers that were left out because their names are not valid in a beacon. */
  unnameable: string[];
}

export function detectCapabilities(
  node: Reading<Pick<NomadNode, "drivers">>,
  host: HostRuntimes,
  extras: readonly string[],
): DetectedCapabilities {
  const names = new Set(extras);
  const unnameable: string[] = [];
  for (const [driver, { detected, healthy }] of node.value?.drivers ?? []) {
    if (!detected || !healthy) continue;
    if (isCapabilityName(driver)) names.add(driver);
    else unnameable.push(driver);
    if (CONTAINER_DRIVERS.has(driver)) names.add("container");
    if (VM_DRIVERS.has(driver)) names.add("vm");
  }
  if (host.containerEngine) names.add("container");
  if (host.kvm) names.add("kvm").add("vm");
  return { names: canonicalCapabilities(names), unnameable: unnameable.sort() };
}

/** Returns an error message if the name is not a valid capability name, and otherwise undefined. */
export function capabilityNameError(name: string): string | undefined {
  if (isCapabilityName(name)) return undefined;
  const advice = isCapabilityName(name.toLowerCase())
    ? `Write it in lower case: ${name.toLowerCase()}`
    : "Use at most 32 lower-case letters, digits, dots, dashes and underscores, and begin with a letter or digit.";
  return `${JSON.stringify(name)} is not a valid capability name. ${advice}`;
}
