/**
 * Lets the placement leader bring back the sidecar of a client that has missed its heartbeats. Nomad can leave such a
 * client's dynamic host volumes unavailable until the client registers again, which only a token with node:write can ask for.
 */
import type { NomadConnection } from "../../../agents/nomad/connect.js";
import type { Hold, HoldableClient } from "../../../agents/nomad/steering/stuck-job.js";
import { SIDECAR_JOB } from "../../../beacon/diagnosis/summary/members.js";
import type { NodeView } from "../../../beacon/trust/node-view.js";
import type { Clock } from "../../../runtime/clock.js";
import type { Logger } from "pino";
import type { LostSidecar, StoppedSidecars } from "./stopped-sidecars.js";

/** A client registers 5 to 10 s after it was asked to. */
const REGISTRATION_MS = 15_000;
/** The pause between two attempts doubles, because no registration helps a client that is full. */
const RETRY_MS = { first: 60_000, max: 3_600_000 };
const MAX_CLIENTS_PER_ROUND = 50;

export interface LostSidecarsDeps {
  stopped: Pick<StoppedSidecars, "update" | "lost">;
  nodes: () => Promise<readonly Pick<NodeView, "name" | "trust">[]>;
  nomad: Pick<NomadConnection, "registerAgain"> & { volumes: Pick<NomadConnection["volumes"], "evaluateJob"> };
  /** Returns the holds of stuck jobs on these clients. */
  holdsOn: (clients: readonly HoldableClient[], signal: AbortSignal) => Promise<Hold[]>;
  /** Returns the Consul datacenter while this process is the leader. */
  leads: () => string | undefined;
  clock: Pick<Clock, "monoMs" | "sleep">;
  logger: Logger;
}

export class LostSidecars {
  /** Keyed by client ID. */
  readonly #attempts = new Map<string, { count: number; nextAtMs: number }>();

  constructor(private readonly deps: LostSidecarsDeps) {}

  /** A former leader's late round would only repeat a harmless request. Rejects with ConsulError or NomadError. */
  async round(signal: AbortSignal): Promise<void> {
    const { nomad, leads, holdsOn, clock } = this.deps;
    const datacenter = leads();
    if (datacenter === undefined) return;
    const due = await this.#due(datacenter, signal);
    const holds = await holdsOn(
      due.map(({ client }) => client),
      signal,
    );
    const held = new Set(holds.flatMap(({ clients }) => clients.map(({ id }) => id)));
    const free = due.filter(({ client }) => !held.has(client.id)).slice(0, MAX_CLIENTS_PER_ROUND);
    if (free.length === 0) return;
    await Promise.all(free.map((lost) => this.#register(lost, signal)));
    // Nomad does not evaluate the job when a volume becomes ready.
    await clock.sleep(REGISTRATION_MS, signal);
    if (!signal.aborted) await nomad.volumes.evaluateJob(SIDECAR_JOB);
  }

  async #due(datacenter: string, signal: AbortSignal): Promise<LostSidecar[]> {
    const { stopped, nodes, clock } = this.deps;
    const withoutSidecar = (await nodes()).filter(({ trust }) => trust === "no-sidecar").map(({ name }) => name);
    await stopped.update(datacenter, new Set(withoutSidecar), signal);
    const { lost } = stopped;
    const ids = new Set(lost.map(({ client }) => client.id));
    for (const id of this.#attempts.keys()) if (!ids.has(id)) this.#attempts.delete(id);
    return lost.filter(({ client }) => clock.monoMs() >= (this.#attempts.get(client.id)?.nextAtMs ?? -Infinity));
  }

  /** One client's failure does not stop the others. */
  async #register({ node, client }: LostSidecar, signal: AbortSignal): Promise<void> {
    const { nomad, clock, logger } = this.deps;
    const count = this.#attempts.get(client.id)?.count ?? 0;
    const pauseMs = Math.min(RETRY_MS.first * 2 ** count, RETRY_MS.max);
    this.#attempts.set(client.id, { count: count + 1, nextAtMs: clock.monoMs() + pauseMs });
    try {
      await nomad.registerAgain(client.id, { signal });
      logger.info({ node }, "asked a Nomad client to register again, so that it gets its lost sidecar back");
    } catch (err) {
      logger.warn({ node, err }, "could not ask a Nomad client with a lost sidecar to register again");
    }
  }
}
