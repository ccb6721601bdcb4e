/** Holds what the CLI prints only for sidecars of releases 0.1 and 0.2. */

/** A 0.1 sidecar does not report its version, so this text is shown instead. */
export const VERSION_OF_RELEASE_0_1 = "earlier";

/** The hint that follows the advice for a node that never replied to `hypercore probe`. */
export const LARGE_CLUSTER_PROBE_HINT =
  "In a cluster of more than 100 nodes, a sidecar of an older release replies to probes from only some of the nodes.";

/** Returns the part of an error message which says that a sidecar of release 0.1 lacks the gRPC call Probe. */
export function sidecarCannotProbeText(address: string): string {
  return `the sidecar at ${address} runs an older release. Update it. \`hypercore cluster links\` shows what it measures.`;
}

/** Returns the message for a 0.1 or 0.2 sidecar, which cannot scan. */
export function sidecarCannotScanText(address: string): string {
  return `The sidecar at ${address} cannot scan: it is of release 0.2 or older. Update it.`;
}
