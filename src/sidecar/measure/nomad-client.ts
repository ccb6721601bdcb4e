/** Remembers what this host's Nomad client last said, which tells a planned departure from a client that has died. */
import type { Logger } from "pino";
import type { NomadNode } from "../../agents/nomad/api.js";
import type { Clock } from "../../runtime/clock.js";
import type { Reading } from "./reading.js";

/** A restart or an upgrade of Nomad is over within this time. */
const MIN_DOWN_MS = 120_000;

type ClientNode = Pick<NomadNode, "eligible" | "lastDrain" | "zone">;

export interface NomadClientDeps {
  clock: Pick<Clock, "nowMs" | "monoMs">;
  logger: Pick<Logger, "info" | "warn">;
}

export class NomadClientMemory {
  /** The client's last description. It is undefined if the client has never answered. */
  node: ClientNode | undefined;
  /** True if this sidecar has seen a drain complete, and the client has not been eligible since. */
  isDrained = false;
  /** The client has been unreachable since this Unix time, for longer than a restart takes, and without a drain. */
  downSinceMs: number | undefined;
  #lost: { sinceMs: number; monoMs: number } | undefined;

  constructor(private readonly deps: NomadClientDeps) {}

  observe(reading: Reading<ClientNode>): void {
    const { clock, logger } = this.deps;
    if (reading.value !== undefined) this.#remember(reading.value);
    const isLost = this.node !== undefined && reading.reason === "nomad-unreachable";
    this.#lost = isLost ? (this.#lost ?? { sinceMs: Math.round(clock.nowMs()), monoMs: clock.monoMs() }) : undefined;
    // A client that drains itself at its shutdown can be gone before the sidecar sees the end of the drain.
    const isPlanned = this.isDrained || this.node?.lastDrain?.status === "draining";
    const isDown = this.#lost !== undefined && clock.monoMs() - this.#lost.monoMs >= MIN_DOWN_MS && !isPlanned;
    const wasDown = this.downSinceMs !== undefined;
    if (isDown && !wasDown)
      logger.warn(
        { reason: reading.value === undefined ? reading.detail : undefined },
        "cannot reach this host's Nomad client any more",
      );
    if (!isDown && wasDown) logger.info({}, "this host's Nomad client responds again");
    this.downSinceMs = isDown ? this.#lost?.sinceMs : undefined;
  }

  /** Nomad keeps the last drain for ever, so an old one must not excuse a node that was made ineligible for a fault. */
  #remember(node: ClientNode): void {
    const [before, now] = [this.node?.lastDrain, node.lastDrain];
    const hasChanged =
      this.node !== undefined && (now?.status !== before?.status || now?.startedAt !== before?.startedAt);
    this.isDrained = !node.eligible && now?.status === "complete" && (this.isDrained || hasChanged);
    this.node = node;
  }
}
