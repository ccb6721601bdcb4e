/**
 * Creates the client for `hypercore install` and `uninstall`, which have a management token. It is apart from
 * ../connect.ts, so that a sidecar does not load these calls.
 */
import { createSender } from "../calls/sender.js";
import { connectNomad } from "../connect.js";
import type { NomadSettings } from "../settings.js";
import { accessCalls } from "./access.js";
import { taskExecutor } from "./exec.js";
import { jobFileCalls } from "./jobs.js";
import { portCalls } from "./ports.js";

export type NomadAdmin = ReturnType<typeof connectNomadAdmin>;

/** A workstation can be far from the servers, and it lists the allocations of the whole region. */
const LIMITS = { timeoutMs: 30_000, maxBytes: 256 * 1024 * 1024 };

/** Throws SettingsError if a certificate file cannot be used. Every call rejects only with NomadError. */
export function connectNomadAdmin(settings: NomadSettings) {
  const { send } = createSender(settings, LIMITS, () => {});
  return {
    ...connectNomad(settings, LIMITS),
    ...accessCalls(send),
    ...jobFileCalls(send),
    ...portCalls(send),
    execInTask: taskExecutor(settings),
  };
}
