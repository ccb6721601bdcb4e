/**
 * A workstation can have two clusters: the real one at CONSUL_HTTP_ADDR, and the local one of `npm start` at the default
 * address of a sidecar. These functions keep the user from mistaking one for the other.
 */
import { UsageError } from "../command/failure.js";
import { consulHostOf } from "./other-host.js";
import { type SidecarFlags, sidecarFromFlags } from "./sidecar-flags.js";

/** Returns a function that prints the warning at its first call. */
export function devClusterWarning(hasConsulFlag: boolean): () => void {
  let hasWarned = false;
  return () => {
    if (hasWarned) return;
    hasWarned = true;
    const advice = hasConsulFlag ? ` To read the cluster at ${consulHostOf(process.env)}, add --consul.` : "";
    process.stderr.write(
      `warning: reading the local cluster of \`npm start\` or \`hypercore dev\`, and not the one of CONSUL_HTTP_ADDR.${advice}\n`,
    );
  };
}

/** Rejects with UsageError if the change would go to the local cluster. */
export async function refuseDevCluster(flags: SidecarFlags, hasConsulFlag: boolean): Promise<void> {
  const { isDevCluster } = await import("../../api/client/client.js");
  const sidecar = sidecarFromFlags(flags);
  if (!(await isDevCluster({ ...sidecar, quiet: true }))) return;
  const host = consulHostOf(process.env);
  const lines = [
    `The local cluster of \`npm start\` or \`hypercore dev\` is running, but CONSUL_HTTP_ADDR names ${host}. Nothing was changed.`,
    ...(hasConsulFlag ? [`To change the cluster at ${host}, add --consul.`] : []),
    `To change the local cluster, add --grpc-addr ${sidecar.address}.`,
  ];
  throw new UsageError(lines.join("\n"));
}
