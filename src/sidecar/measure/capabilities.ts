/**
 * The capabilities of this node, all detected: from Nomad's client and from the host. Healthy Nomad drivers count with
 * their own names. Operators add what cannot be detected. Pure.
 */
import { canonicalCapabilities, isCapabilityName } from "../../beacon/records/capabilities.js";
import type { NomadNode } from "../../agents/nomad/api.js";
import type { HostFindings } from "./host.js";
import type { Reading } from "./reading.js";

const CONTAINER_DRIVERS: ReadonlySet<string> = new Set(["docker", "podman", "containerd-driver"]);
const VM_DRIVERS: ReadonlySet<string> = new Set(["qemu"]);

export interface Detected {
  /** Sorted, each once. */
  names: string[];
  /** Healthy drivers whose names are not valid in a beacon, for the caller to log. */
  unnameable: string[];
}

export function capabilitiesOf(
  node: Reading<Pick<NomadNode, "drivers">>,
  host: HostFindings,
  extras: readonly string[],
): Detected {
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

/** Why a capability of the operator is not valid; undefined if it is. */
export function capabilityProblem(name: string): string | undefined {
  if (isCapabilityName(name)) return undefined;
  const advice = isCapabilityName(name.toLowerCase())
    ? `Write it in lower case: ${name.toLowerCase()}`
    : "Use at most 32 lower-case letters, digits, dots, dashes and underscores, and begin with a letter or digit.";
  return `${JSON.stringify(name)} is not a valid capability name. ${advice}`;
}
