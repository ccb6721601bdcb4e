/** Finds the API token of a local cluster's sidecar, for the advice of a command that the sidecar has refused. */
import { join } from "node:path";
import { identifyProcess } from "./process-identity.js";
import { DEV_FOLDER_PREFIX, RunFolder } from "../run-folder.js";

/**
 * Returns undefined unless a sidecar of this user's `hypercore dev` listens at the address. The server is not asked for
 * the path, because it could then make the user send it any file.
 */
export function apiTokenFileAt(grpcAddress: string): string | undefined {
  const flag = ` --grpc-bind-addr=${grpcAddress.replace(/^localhost:/, "127.0.0.1:")} `;
  for (const run of RunFolder.running(DEV_FOLDER_PREFIX))
    for (const node of run.nodeDirectories())
      if (run.recordedPidsUnder(node).some((pid) => identifyProcess(pid)?.command.includes(flag)))
        return join(node, "sidecar/data/api.token");
  return undefined;
}
