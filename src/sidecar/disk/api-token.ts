/** Stores this sidecar's API token, which allows a caller to start and stop workloads. */
import { join } from "node:path";
import { loadOrCreateSecret } from "./atomic-file.js";

export const API_TOKEN_FILE = "api.token";

/** Returns the token, 32 random bytes in hex, and creates it if the file is missing. Throws StateError. */
export function loadOrCreateApiToken(stateDir: string): string {
  const fix = "Delete it: the sidecar then creates a new one.";
  return loadOrCreateSecret(join(stateDir, API_TOKEN_FILE), ["is not an API token", fix]);
}
