/**
 * Implements the client for the parts of Nomad's HTTP API that this project uses. It is tested with Nomad 1.6.1 and
 * 1.10.5.
 */
import type { HttpClient } from "../http.js";
import type { OnSkipped } from "../json.js";
import { clientCalls } from "./admin/clients.js";
import { allocationCalls } from "./calls/allocations.js";
import { drainCalls } from "./calls/drains.js";
import { evictionCalls } from "./calls/evictions.js";
import { jobCalls } from "./calls/jobs.js";
import { nodeAllocationCalls } from "./calls/node-allocations.js";
import { nodeCalls } from "./calls/nodes.js";
import { createSender, type NomadLimits } from "./calls/sender.js";
import { tokenCalls } from "./calls/tokens.js";
import { steeringCalls } from "./steering/calls.js";
import { stuckJobFinder } from "./steering/stuck-job-finder.js";
import { permissionTests } from "./permissions.js";
import type { NomadSettings } from "./settings.js";
import { userJobCalls } from "./user-jobs.js";
import { volumeCalls } from "./volumes.js";

/** Every call rejects only with NomadError. Code that uses the client declares the subset of calls that it needs. */
export type NomadConnection = ReturnType<typeof connectNomad>;

type ConnectOptions = Partial<NomadLimits> & { onSkipped?: OnSkipped; http?: HttpClient; nowMs?: () => number };

const DEFAULT_LIMITS: NomadLimits = { timeoutMs: 5_000, maxBytes: 16 * 1024 * 1024 };

/**
 * Creates the client, which opens no connection before the first call. Reads the certificate files, and throws
 * SettingsError if one cannot be used.
 */
export function connectNomad(
  settings: NomadSettings,
  { onSkipped = () => {}, http, nowMs = Date.now, ...given }: ConnectOptions = {},
) {
  const sender = createSender(settings, { ...DEFAULT_LIMITS, ...given }, onSkipped, http);
  const nodes = nodeCalls(sender);
  const userJobs = userJobCalls(sender.send);
  return {
    ...nodes,
    ...clientCalls(sender.send),
    ...drainCalls(sender),
    ...jobCalls(sender),
    ...allocationCalls(sender),
    ...nodeAllocationCalls(sender),
    ...tokenCalls(sender.send),
    steering: steeringCalls(sender.send),
    evictions: evictionCalls(sender),
    userJobs,
    stuckJobs: stuckJobFinder({ send: sender.send, nowMs, ...nodes, ...userJobs }),
    volumes: volumeCalls(sender.send),
    permissionTests: permissionTests(sender.send),
    /** Reads the certificate files again if they have changed. Throws SettingsError, and then keeps the old ones. */
    reloadTls: sender.reloadTls,
  };
}
