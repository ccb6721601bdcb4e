/**
 * Names the nodes whose clock is wrong, from the claims that the nodes sign (sidecar/watch/clocks/clock-claims.ts). Pure.
 *
 * A delay can make a record old, but cannot date it in the future. So the evidence always comes from the slower clock: a
 * node says of itself that it is behind, and others say of it that it is ahead.
 */
import { groupBy } from "../../../base/group-by.js";
import { type ClockClaim, isNotInFuture, type NodeState } from "../../records/record.js";
import { formatTimeSpan, HOUR_MS } from "../../../base/text/time-text.js";
import { isTrusted, type NodeView } from "../../trust/node-view.js";
import type { KindAndLevel } from "../kinds.js";
import { endsOf, isOutage, type LinkIssue } from "../link-issue.js";
import type { Place } from "../places.js";
import type { CauseWords } from "./words.js";

export interface ClockHint {
  type: "clock";
  /** The offset is positive if the node's clock is ahead. */
  offsetMs: number;
}

interface ClockFinding extends Place, KindAndLevel {
  links: number;
  hint: ClockHint;
}

/** One witness could be lying, or be the slow one itself. */
const MIN_WITNESSES = 2;

/** Returns the offset of each wrong clock among these nodes, by node name. */
export function wrongClocksOf(nodes: ReadonlyMap<string, NodeView>): Map<string, number> {
  const claims = [...nodes.values()].flatMap((view) => claimsOf(view).map((one) => ({ signer: view.name, ...one })));
  const wrong = new Map<string, number>();
  for (const about of groupBy(claims, ({ node }) => node)) {
    const [{ node }] = about;
    const behindMs = about.find(({ signer, offsetMs }) => signer === node && offsetMs < 0)?.offsetMs;
    const bySigner = new Map(about.filter(({ offsetMs }) => offsetMs > 0).map((one) => [one.signer, one.offsetMs]));
    // Two nodes have only one witness, which is enough because their finding blames neither.
    const witnesses = nodes.size === 2 && about.some(({ signer }) => signer !== node) ? 1 : MIN_WITNESSES;
    // Each claim is a lower bound, so the best figure is the largest that enough witnesses reach.
    const offsetMs = behindMs ?? [...bySigner.values()].sort((a, b) => b - a)[witnesses - 1];
    if (offsetMs !== undefined && nodes.has(node)) wrong.set(node, offsetMs);
  }
  return wrong;
}

function claimsOf({ trust, state, untimelyClaims }: NodeView): readonly ClockClaim[] {
  return (isTrusted(trust) ? state?.record.clockClaims : undefined) ?? untimelyClaims ?? [];
}

/**
 * Returns what a state that was rejected for its time says about clocks. A date in the future is a claim in itself. An
 * expired state counts only if the offset that it claims makes it current, so an old one cannot be replayed.
 */
export function claimsOfUntimely(state: NodeState, nowMs: number): ClockClaim[] {
  const { node, issuedAtMs, validityMs, clockClaims = [] } = state;
  if (!isNotInFuture(issuedAtMs, nowMs)) return [{ node, offsetMs: Math.round(issuedAtMs - nowMs) }];
  return clockClaims.filter(({ offsetMs }) => Math.abs(nowMs - issuedAtMs - Math.abs(offsetMs)) <= validityMs);
}

/**
 * Returns whether a wrong clock explains the fault. A node that rejects a peer's records lacks the keys to answer it,
 * and to probe it. An outage that both ends sign therefore has another cause, and so has every other kind of fault.
 */
export function isCausedByClock(issue: LinkIssue, wrong: ReadonlyMap<string, number>): boolean {
  const isOneSided = (): boolean => new Set(issue.signers.map(({ node }) => node)).size === 1;
  return isOutage(issue) && endsOf(issue).some((node) => wrong.has(node)) && isOneSided();
}

/** `nodes` are all that run a sidecar. Unless most of their clocks agree, only the difference is known. */
export function clockFindings(wrong: ReadonlyMap<string, number>, nodes: readonly string[]): ClockFinding[] {
  const findingAt = (place: Place, offsetMs: number): ClockFinding => ({
    kind: "not-publishing",
    level: "bad",
    links: 0,
    hint: { type: "clock", offsetMs },
    ...place,
  });
  if (wrong.size === 0 || wrong.size * 2 < nodes.length)
    return [...wrong].map(([node, offsetMs]) => findingAt({ scope: "host", nodes: [node] }, offsetMs));
  const differenceMs = Math.max(...Array.from(wrong.values(), Math.abs));
  return [findingAt(nodes.length === 2 ? { scope: "link", nodes } : { scope: "cluster", nodes: [] }, differenceMs)];
}

export function isAboutClock({ hint }: { hint?: { type: string } }): boolean {
  return hint?.type === "clock";
}

export function clockWords({ scope, nodes }: Place, { offsetMs }: ClockHint): CauseWords {
  const [names, size] = [nodes.join(" and ") || "the nodes", offsetText(Math.abs(offsetMs))];
  const offset = `${size} ${offsetMs > 0 ? "ahead" : "behind"}`;
  const isOfNode = scope === "host";
  return {
    text: isOfNode ? `The clock of ${names} is ${offset}.` : `The clocks of ${names} differ by ${size}.`,
    past: isOfNode ? `The clock of ${names} was ${offset}` : `The clocks of ${names} differed by ${size}`,
    proof: "Sidecars whose clocks differ reject each other's results and probes.",
    cure: `Synchronize the time on ${names}, for example with \`timedatectl set-ntp true\`.`,
  };
}

/** An offset is measured a few seconds too small, and a day must not read as `23 h`. */
export function offsetText(ms: number): string {
  const stepMs = ms < 150_000 ? 10_000 : ms < 5 * HOUR_MS ? 60_000 : HOUR_MS;
  return `about ${formatTimeSpan(Math.round(ms / stepMs) * stepMs)}`;
}
