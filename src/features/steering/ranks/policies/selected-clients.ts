/** Applies the selectors of `policy put --among` to Nomad's clients. It is pure. */
import { type ClientValues, formatAmong, isAmong, type NodeSelector } from "../../../../policy/file/among.js";
import { listOf } from "../../../placement/targets/wording.js";
import type { RankedClient } from "../rank.js";

interface Clients {
  clients: readonly RankedClient[];
  valuesOf: (clientId: string) => ClientValues;
}

export interface Selection {
  /**
   * A client that does not match has no node here and takes no work, so it gets rank 5 and counts in no band. Without
   * a key it would look like the best, rank 4 would attract moves, and rank 9 would evict allocations.
   */
  clients: readonly RankedClient[];
  /** The clients with these IDs do not match. */
  outsiders: ReadonlySet<string>;
  /** The nodes of the clients that match. Absent without selectors. */
  among?: ReadonlySet<string>;
  /** If no client matches, this says which values the clients have. */
  noMatch?: string;
}

export function selectClients(selectors: readonly NodeSelector[], { clients, valuesOf }: Clients): Selection {
  if (selectors.length === 0) return { clients, outsiders: new Set() };
  const matching = new Set(clients.filter(({ id }) => isAmong(selectors, valuesOf(id))));
  return {
    clients: clients.map((one) => (matching.has(one) ? one : { ...one, node: undefined, isSchedulable: false })),
    outsiders: new Set(clients.filter((one) => !matching.has(one)).map(({ id }) => id)),
    among: new Set([...matching].flatMap(({ node }) => node ?? [])),
    ...(matching.size === 0 && { noMatch: noMatchText(selectors, { clients, valuesOf }) }),
  };
}

function noMatchText(selectors: readonly NodeSelector[], { clients, valuesOf }: Clients): string {
  const known = [...new Set(selectors.map(({ attribute }) => attribute))].map((attribute) => {
    const values = listOf(clients.flatMap(({ id }) => valuesOf(id)(attribute) || []));
    return `Their values of ${attribute}: ${values || "none"}.`;
  });
  return [`None of Nomad's clients matches ${formatAmong(selectors)}.`, ...known].join(" ");
}
