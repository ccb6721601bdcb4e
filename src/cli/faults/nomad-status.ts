/** Puts what --nomad-eligibility does into words, for the commands and the web page. */
import { formatSinceUtc } from "../../base/text/time-text.js";
import type { NomadStatus } from "../../features/steering/eligibility/nomad-status-fields.js";
import { printable } from "../terminal/printable.js";

const ACTION_TEXTS: ReadonlyMap<string, readonly [done: string, dryRun?: string]> = new Map([
  ["ineligible", ["made ineligible", "would make ineligible"]],
  ["eligible", ["made eligible", "would make eligible"]],
  ["moved", ["moved an allocation", "would move an allocation"]],
  ["followed", ["moved an allocation", "would move an allocation"]],
  ["failover", ["noticed a failover"]],
  ["paused", ["paused moves"]],
  ["resumed", ["resumed moves"]],
  ["left-to-operator", ["left to the operator", "would leave to the operator"]],
  ["stays-eligible", ["left eligible", "would leave eligible"]],
  ["stays", ["moved no allocation", "would move no allocation"]],
]);

const MAX_DECLINED_LINES = 5;

/** Returns a text such as `made ineligible`. */
export function actionText(action: { what: string; isDryRun: boolean; outcome?: string | undefined }): string {
  const { what, isDryRun, outcome } = action;
  if (outcome === "failed") return "move failed";
  return ACTION_TEXTS.get(what)?.[isDryRun ? 1 : 0] ?? printable(what);
}

/** Returns a clause such as `node-1 is the placement leader`, or undefined if there is none. */
export function leaderClause({ leader, controllerHost }: NomadStatus, article: "The" | "the"): string | undefined {
  const name = controllerHost === undefined ? leader : `${article} controller on ${controllerHost}`;
  return name === null ? undefined : `${name} is the placement leader`;
}

/** Returns no lines for a cluster that does not use --nomad-eligibility. */
export function nomadStatusLines(status: NomadStatus, nowMs: number): string[] {
  const { mode, ineligible, declined } = status;
  const whoLeads = leaderClause(status, "the");
  if (mode === null && ineligible.length === 0) return [];
  const more = declined.length - MAX_DECLINED_LINES;
  return [
    whoLeads === undefined
      ? "Nomad: no placement leader was found. Without one, the nodes that IBRL made ineligible stay ineligible."
      : `Nomad: ${whoLeads}${mode === null ? "" : `, with --nomad-eligibility ${mode}`}.`,
    ...ineligible.map(
      ({ node, sinceMs, reason, isDryRun }) =>
        `${node} ${isDryRun ? "would be" : "is"} held ineligible ${formatSinceUtc(sinceMs, nowMs)}: ${reason}`,
    ),
    ...declined
      .slice(0, MAX_DECLINED_LINES)
      .map(({ node, what, reason }) =>
        what === "stays-eligible"
          ? `${node} has a network fault, but stays eligible: ${reason}`
          : `Allocations stay on ${node}: ${reason}`,
      ),
    ...(more > 0
      ? [`The placement leader decided against ${more} more changes in Nomad. See \`hypercore cluster faults\`.`]
      : []),
  ].map(printable);
}
