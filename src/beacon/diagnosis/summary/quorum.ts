/** Has the words for dead Consul servers, a lost quorum, and the gap that an outage leaves in the history. Pure. */
import { listText } from "../../../base/text/figure-text.js";
import type { CauseWords } from "../causes/words.js";
import { quoteForShell } from "../../../base/text/shell-word.js";

/** The unresponsive node is a Consul server. Consul survives the failure of this many more. */
export interface QuorumHint {
  type: "quorum";
  failureTolerance: number;
}

/** No faults were recorded. `downServers` is present if an outage of Consul was the reason, and can be empty. */
export interface GapHint {
  type: "gap";
  downServers?: readonly string[];
}

export function failureToleranceText(servers: readonly string[], failureTolerance: number): string {
  const role = `${listText(servers)} ${servers.length === 1 ? "is a Consul server" : "are Consul servers"}`;
  if (failureTolerance === 0) return `${role}: one more failure stops Consul.`;
  return `${role}: Consul survives ${failureTolerance} more ${failureTolerance === 1 ? "failure" : "failures"}.`;
}

export function retireAdvice([node = "", ...others]: readonly string[]): string {
  const [subject, name] = others.length === 0 ? ["it", node] : ["one", "NODE"];
  return `If ${subject} is gone for good, run \`hypercore cluster retire ${quoteForShell(name)}\`.`;
}

/** `clause` names the servers without which Consul has no quorum. */
export function lostQuorumWords(servers: readonly string[]): { clause: string; cure: string } {
  const names = listText(servers);
  return {
    clause:
      servers.length === 1 ? `the server ${names} is down or cut off` : `the servers ${names} are down or cut off`,
    cure: `Start Consul on ${names}. If Consul is already running there, check the network between the servers.`,
  };
}

export function gapWords({ downServers }: GapHint): CauseWords {
  const words = (past: string, cure: string) => ({ text: `${past}.`, past, proof: "", cure });
  if (downServers === undefined)
    return words(
      "The cluster was not monitored",
      "The sidecars were stopped, had no valid token, or could not reach Consul. Faults from that period may be missing.",
    );
  const past =
    downServers.length === 0 ? "Consul was unavailable" : `Consul had no quorum without ${listText(downServers)}`;
  return words(past, "See the logs of Consul's servers for the cause.");
}
