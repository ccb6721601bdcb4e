/**
 * Turns a time without a writer into an entry of the history, so that it does not pass for a time without faults. The
 * entry has an ordinary kind and scope, and a hint that marks it as a gap. Pure.
 */
import type { Fault } from "../diagnosis/summary/faults.js";
import { isTokenRevoked } from "../diagnosis/summary/own-failures.js";
import type { DependencyOutage, NodeView } from "../trust/node-view.js";

/** No sidecar has renewed the writer's lease between these Unix times. */
export interface Lapse {
  sinceMs: number;
  untilMs: number;
}

export type Gap = Fault & Lapse;

/** An election in Consul, or a change of the writer, takes less. */
const MIN_GAP_MS = 30_000;
/** The lease is renewed every 5 s, and clocks can differ by 10 s, so a record this much later is still from before. */
const LAST_RECORDS_MS = 15_000;

export class Gaps {
  /** The last outage of Consul that this sidecar has seen, with all servers that the quorum lacked in it. */
  #outage: (Lapse & { servers: string[] }) | undefined;
  #lastLapse: Lapse | undefined;
  #lastGap: Gap | undefined;

  /** Takes the present outages. Every sidecar calls it, because any can be the writer when Consul is back. */
  observe(outages: readonly DependencyOutage[], nowMs: number): void {
    const outage = outages.find(({ source }) => source !== "this-host");
    // A revoked token is no outage of Consul.
    if (outage === undefined || isTokenRevoked(outage)) return;
    const earlier = this.#outage !== undefined && nowMs - this.#outage.untilMs < MIN_GAP_MS ? this.#outage : undefined;
    const servers = [...new Set([...(earlier?.servers ?? []), ...(outage.downServers ?? [])])].sort();
    this.#outage = { sinceMs: earlier?.sinceMs ?? outage.sinceMs, untilMs: nowMs, servers };
  }

  /** Returns the gap that the lapse has left in the history, if any. A lapse is judged once, while its records last. */
  async gapOf(lapse: Lapse | undefined, readNodes: () => Promise<readonly NodeView[]>): Promise<Gap | undefined> {
    if (lapse !== undefined && lapse !== this.#lastLapse) {
      this.#lastGap = this.#outageIn(lapse) ?? unobservedPartOf(lapse, await readNodes());
      this.#lastLapse = lapse;
    }
    return this.#lastGap;
  }

  #outageIn(lapse: Lapse): Gap | undefined {
    const outage = this.#outage;
    if (outage === undefined || outage.untilMs < lapse.sinceMs) return undefined;
    // A sidecar that has started in the lapse, as after a power cut, only saw Consul start.
    const hasSeenItBegin = outage.sinceMs - lapse.sinceMs < LAST_RECORDS_MS;
    if (!hasSeenItBegin && outage.servers.length === 0) return undefined;
    return gapIfLong(lapse, outage.servers);
  }
}

/** A record from within the lapse shows that sidecars ran. Then it was only the writer that was away, or its clock. */
function unobservedPartOf({ sinceMs, untilMs }: Lapse, nodes: readonly NodeView[]): Gap | undefined {
  const signedAtMs = nodes.flatMap(({ beacon, state }) => [
    beacon?.record.issuedAtMs ?? 0,
    state?.record.issuedAtMs ?? 0,
  ]);
  return gapIfLong({
    sinceMs,
    untilMs: Math.min(untilMs, ...signedAtMs.filter((ms) => ms > sinceMs + LAST_RECORDS_MS)),
  });
}

function gapIfLong(lapse: Lapse, downServers?: readonly string[]): Gap | undefined {
  if (lapse.untilMs - lapse.sinceMs < MIN_GAP_MS) return undefined;
  const level = downServers === undefined ? "degraded" : "bad";
  const hint = { type: "gap" as const, ...(downServers && { downServers }) };
  return { finding: { kind: "not-publishing", scope: "cluster", level, nodes: [], links: 0, hint }, ...lapse };
}

export function isGap({ hint }: Fault["finding"]): boolean {
  return hint?.type === "gap";
}
