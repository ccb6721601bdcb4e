/** Puts findings into words for all outputs: what is wrong, the figures that show it, and what to do. Pure. */
import type { Finding } from "./findings.js";
import { type FaultFigures, type FindingKind, KINDS } from "./kinds.js";
import type { BoundarySide } from "./boundaries.js";
import type { Place } from "./places.js";

/** The text for one side of a boundary lists at most this many nodes. */
const MAX_LISTED_NODES = 3;

/** Returns a text such as `node-3`, `node-1 → node-4`, `The line between zone a and zone b` or `The whole network`. */
export function locationText({ scope, nodes, sides }: Place): string {
  if (sides !== undefined) return `The line between ${sides.map(boundarySideText).join(" and ")}`;
  return scope === "cluster" ? "The whole network" : nodes.join(" → ");
}

/** Returns a sentence such as `node-3 drops large packets.` */
export function findingText(finding: Finding): string {
  const { kind, scope, hint, worst } = finding;
  if (kind === "probe-port" && scope === "cluster") return "No probe gets through.";
  // A stall is a fault of a node, so the text names the stalled end instead of the link.
  const stalled =
    kind === "host-stalled" && scope === "link" ? (hint?.type === "stalled" ? hint.node : worst?.to.name) : undefined;
  return `${stalled ?? locationText(finding)} ${KINDS[kind].words.one}.`;
}

/** Returns the figures of a link issue, such as `12 % loss` or `41 ms (usually 0.5 ms)`. */
export function linkIssueText(issue: FaultFigures & { kind: FindingKind }): string {
  return KINDS[issue.kind].figuresText(issue);
}

/** Returns the advice that tells an operator what to do about a finding. */
export function adviceText({ kind, scope, nodes: [first], worst, hint }: Finding): string {
  if (hint?.type === "unknown-sender")
    return `Probes reach ${hint.node} from ${hint.address}, which is no node of the cluster. Let that gateway keep the source addresses.`;
  if (hint?.type === "replies-blocked")
    return "Probes arrive and replies do not. Allow UDP from the probe port (8862 by default) too: see --probe-source-ports.";
  const [where, whereToLook] = (
    {
      host: [`of ${first}`, `Look at ${first} first.`],
      link: ["between them", "Look at the path between them: cables, switches, routes."],
      boundary: ["on that line", "Look at the uplinks and routes between these groups. Their nodes are not at fault."],
      cluster: ["of the network", "Look at what all links have in common: switches, routes, uplinks."],
    } as const
  )[scope];
  const node = hint?.node ?? (scope === "host" ? first : scope === "link" ? worst?.to.name : undefined);
  const cure = KINDS[kind].cure?.({ where, node, scope, worst });
  return cure ?? (hint === undefined ? whereToLook : `Look at the processor of ${node} first: its sidecar stalls.`);
}

function boundarySideText({ label, nodes }: BoundarySide): string {
  if (label !== undefined) return `${label.type} ${label.name}`;
  const more = nodes.length - MAX_LISTED_NODES + 1;
  return `(${more > 1 ? `${nodes.slice(0, MAX_LISTED_NODES - 1).join(", ")} and ${more} more` : nodes.join(", ")})`;
}
