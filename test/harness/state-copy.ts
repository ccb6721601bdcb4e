import { cpSync } from "node:fs";

/**
 * Copies the state directory of a running sidecar. It leaves out the socket, which Node.js cannot copy, and temporary
 * files, which the sidecar can rename during the copy.
 */
export function copyStateDirectory(from: string, to: string): void {
  cpSync(from, to, { recursive: true, filter: (path) => !/\.(sock|tmp)$/.test(path) });
}
