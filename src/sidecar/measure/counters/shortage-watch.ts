/**
 * Tests whether this host can still open sockets. The sidecar's own sockets are long-lived, so it would otherwise not
 * notice that the host has run out of ports or file descriptors. No packet of the test leaves the host.
 */
import { createSocket } from "node:dgram";
import { type Resource, RESOURCE_BY_ERROR } from "../../../beacon/diagnosis/causes/shortages.js";
import type { NodeState } from "../../../beacon/records/record.js";
import type { Clock } from "../../../runtime/clock.js";
import { testTcpPort } from "../../self/tcp-test.js";

interface Endpoint {
  address: string;
  port: number;
}

export interface ShortageWatchDeps {
  clock: Pick<Clock, "nowMs" | "monoMs">;
  /** Resolves with the system's error code if a socket cannot be opened. It never rejects. */
  trySockets: (agent: Endpoint) => Promise<string | undefined>;
}

/** The interval is just under a multiple of the tick of 5 s. */
const REST_INTERVAL_MS = 29_000;
/** Ports come free all the time. After a failure, each tick tests again, and a shortage ends only after this time. */
const HOLD_MS = 60_000;
const FAILURES_FOR_SHORTAGE = 3;

export class ShortageWatch {
  #testedMonoMs = Number.NEGATIVE_INFINITY;
  #failures: { resource: Resource; count: number; sinceMs: number; lastMonoMs: number } | undefined;

  constructor(private readonly deps: ShortageWatchDeps) {}

  /** Returns what the earlier tests have found, and starts the next one if it is due. The address must be this host's. */
  tick(agent: Endpoint): NodeState["shortage"] {
    const monoMs = this.deps.clock.monoMs();
    if (monoMs - (this.#failures?.lastMonoMs ?? monoMs) > HOLD_MS) this.#failures = undefined;
    const failures = this.#failures;
    if (failures !== undefined || monoMs - this.#testedMonoMs >= REST_INTERVAL_MS) void this.#test(agent);
    if (failures === undefined || failures.count < FAILURES_FOR_SHORTAGE) return undefined;
    return { resource: failures.resource, sinceMs: failures.sinceMs };
  }

  async #test(agent: Endpoint): Promise<void> {
    const { clock, trySockets } = this.deps;
    this.#testedMonoMs = clock.monoMs();
    const resource = RESOURCE_BY_ERROR[(await trySockets(agent)) ?? ""];
    if (resource === undefined) return;
    const { count = 0, sinceMs = clock.nowMs() } = this.#failures ?? {};
    this.#failures = { resource, count: count + 1, sinceMs, lastMonoMs: clock.monoMs() };
  }
}

/** Connects to the gossip port of the host's own Consul agent, and binds a UDP port. TCP and UDP have separate ports. */
export const trySockets: ShortageWatchDeps["trySockets"] = async (agent) => {
  const { errno } = await testTcpPort(agent);
  if (errno !== undefined) return errno;
  const socket = createSocket("udp4");
  return new Promise<string | undefined>((resolve) => {
    socket.on("error", ({ code }: NodeJS.ErrnoException) => resolve(code));
    socket.bind(0, () => resolve(undefined));
  }).finally(() => socket.close());
};
