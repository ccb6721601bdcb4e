/**
 * Defines network faults that act on the UDP packets of one sidecar of a local cluster, in both directions.
 *
 * A fault is active while the node's fault directory has an empty file `KIND.PID.ID` and that process runs. Several
 * faults can thus be combined, and a fault also ends if the command that began it is killed with SIGKILL.
 */
import { createHash, randomUUID } from "node:crypto";
import { rmSync, writeFileSync } from "node:fs";
import { isIPv6 } from "node:net";
import { join } from "node:path";
import { listDirectoryOrEmpty } from "../agents/nomad-leftovers.js";

const PACKET_FAULTS = ["slow", "lossy", "large-packets", "some-paths"] as const;
export type PacketFault = (typeof PACKET_FAULTS)[number];

/** The environment variable that tells packet-hook.ts where the fault directory is. */
export const FAULT_DIRECTORY_VARIABLE = "HYPERCORE_FAULT_DIRECTORY";
/** This environment variable makes each round trip of a sidecar longer, in milliseconds, from its first packet on. */
export const DISTANCE_VARIABLE = "HYPERCORE_DISTANCE_MS";
/**
 * The environment variable that limits the distance to the sidecar's own probes of these reflectors (ADDRESS:PORT, separated
 * by commas). The peers must delay their probes themselves, because on loopback a probe's source does not identify its node.
 */
export const DISTANT_REFLECTORS_VARIABLE = "HYPERCORE_DISTANT_REFLECTORS";

const ONE_WAY_DELAY_MS = 50;
const ONE_WAY_LOSS_RATIO = 0.1;
const MTU_BYTES = 1_400;
const SIMULATED_PATHS = 8;
const UDP_HEADER_BYTES = 8;

export interface Datagram {
  payloadBytes: number;
  localPort: number;
  remotePort: number;
  remoteAddress: string;
}

/** Returns the datagram's delay in milliseconds, or "lost". `random` returns a number in [0, 1). */
export function delayOrLoss(
  datagram: Datagram,
  faults: ReadonlySet<PacketFault>,
  random: () => number,
): number | "lost" {
  if (faults.has("large-packets") && ipPacketBytes(datagram) > MTU_BYTES) return "lost";
  if (faults.has("some-paths") && simulatedPathIndex(datagram) === 0) return "lost";
  if (faults.has("lossy") && random() < ONE_WAY_LOSS_RATIO) return "lost";
  return faults.has("slow") ? ONE_WAY_DELAY_MS : 0;
}

function ipPacketBytes({ payloadBytes, remoteAddress }: Datagram): number {
  return (isIPv6(remoteAddress) ? 40 : 20) + UDP_HEADER_BYTES + payloadBytes;
}

/** Maps a flow to one of the simulated paths. The hash is symmetric, so a reply takes the path of its probe. */
function simulatedPathIndex({ localPort, remotePort }: Datagram): number {
  const flow = `${Math.min(localPort, remotePort)} ${Math.max(localPort, remotePort)}`;
  return createHash("sha256").update(flow).digest().readUInt8(0) % SIMULATED_PATHS;
}

export function faultDirectory(nodeFolder: string): string {
  return join(nodeFolder, "packet-faults");
}

/** Activates a fault, and returns the function that ends it. */
export function beginFault(directory: string, fault: PacketFault): () => void {
  const file = join(directory, `${fault}.${process.pid}.${randomUUID()}`);
  writeFileSync(file, "");
  return () => rmSync(file, { force: true });
}

export function activeFaults(directory: string): Set<PacketFault> {
  // The directory is missing while the cluster is being deleted.
  const requests = listDirectoryOrEmpty(directory).map((name) => name.split("."));
  return new Set(
    PACKET_FAULTS.filter((fault) => requests.some(([kind, pid]) => kind === fault && isRunning(Number(pid)))),
  );
}

function isRunning(pid: number): boolean {
  try {
    return process.kill(pid, 0);
  } catch {
    return false;
  }
}
