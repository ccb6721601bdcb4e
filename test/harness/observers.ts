/**
 * Builds the signed states of whole clusters for reputation tests, with each node's probe counts and exchange records.
 */
import { verifyRecord, signRecord, STATE, type Verified } from "../../src/beacon/records/envelope.js";
import type { NodeState, SignedLinkReport } from "../../src/beacon/records/record.js";
import { bothEnds, type Fate, linkReportAbout, recordOf } from "./links.js";
import { context, identity, NOW_MS, state } from "./records.js";

const clean = bothEnds(Array.from<Fate>({ length: 64 }).fill("back"));
/**
 * SENDER and REFLECTOR are the matching records of two honest ends. FORGED has invented timestamps that match neither.
 */
const SENDER = recordOf(clean.sender, 64);
const REFLECTOR = recordOf(clean.reflector, 64);
const FORGED = recordOf(
  clean.sender.map((item) => ({ ...item, answered: item.answered + 1n })),
  64,
);

export interface Observed {
  /** This many probes got a reply. By default, 64 probes are sent and all get a reply. */
  received?: number;
  sent?: number;
  /** The report contains no exchange records, the true ones, or forged ones. */
  exchanges?: "none" | "seen" | "forged";
}

/** Returns the link report about a peer that both sends probes and replies to them. */
export function observation(
  peer: number,
  { sent = 64, received = sent, exchanges = "seen" }: Observed = {},
): SignedLinkReport {
  const shown = {
    none: {},
    seen: { outgoing: SENDER, incoming: REFLECTOR },
    forged: { outgoing: FORGED, incoming: FORGED },
  }[exchanges];
  return linkReportAbout(peer, { sent, received: Math.min(received, sent), ...shown });
}

/** Returns a signed and verified state. `by` is the seed of the node's key, and the number in its default name. */
export function signedState(
  by: number,
  links: readonly SignedLinkReport[],
  parts: Partial<NodeState> = {},
): Verified<NodeState> {
  const record = state({ node: `node-${String(by)}`, ...(links.length === 0 ? {} : { links }), ...parts });
  const opened = verifyRecord(
    STATE,
    signRecord(STATE, record, identity(by)),
    context({ nowMs: parts.issuedAtMs ?? NOW_MS }),
  );
  if (!opened.ok) throw new Error(`${opened.reason}: ${opened.detail}`);
  return opened.verified;
}

/** Returns an unsigned state with only the fields that scoring reads, which is fast enough for thousands of nodes. */
export function unsignedState(node: string, parts: Partial<NodeState> = {}): Verified<NodeState> {
  return {
    record: state({ node, ...parts }),
    key: { hex: `key of ${node}` },
    hash: `hash of ${node}`,
  } as unknown as Verified<NodeState>;
}

/**
 * Returns the states of nodes 1 to n in a full mesh. `seen(from, to)` gives the result of the probes in one direction,
 * or null if `from` does not probe `to` and only replies to it.
 */
export function mesh(
  n: number,
  seen: (from: number, to: number) => Observed | null = () => ({}),
  nowMs = NOW_MS,
): Verified<NodeState>[] {
  const seeds = Array.from({ length: n }, (_, i) => i + 1);
  return seeds.map((from) =>
    signedState(
      from,
      seeds.flatMap((to) => {
        if (to === from) return [];
        const observed = seen(from, to);
        const isProbed = observed === null && seen(to, from) !== null;
        const report =
          observed !== null
            ? observation(to, observed)
            : isProbed
              ? linkReportAbout(to, { sent: 0, received: 0, incoming: REFLECTOR })
              : undefined;
        return report === undefined ? [] : [{ ...report, startMs: nowMs - 61_000, endMs: nowMs - 1_000 }];
      }),
      { issuedAtMs: nowMs },
    ),
  );
}
