/**
 * Reads why the local Consul agent cannot join, from the lines that follow its warning "couldn't join". The patterns follow
 * memberlist.go of hashicorp/memberlist, and Consul's merge.go. A line is untrusted, so only a name or an address is taken. Pure.
 */
import { GOSSIP_PORT_TEXT } from "../../../beacon/diagnosis/causes/closed-group.js";
import { OWN_AGENT_STATES, type OwnAgentState } from "../../../beacon/diagnosis/causes/agent-causes.js";
import { tcpFailureText } from "../../../beacon/diagnosis/summary/servers.js";
import type { TcpFailure } from "../../../beacon/records/codecs/link-codec.js";

export type FailedJoin =
  /** The member `twin` has this agent's node ID. */
  { reason: "node-id"; twin: string } | { reason: TcpFailure; endpoint: string };

export const NODE_ID_CURE =
  "delete the file node-id in its agent's data directory, or change node_id, and restart the agent.";

/** Returns undefined for a line with any other wording. */
export function parseFailedJoin(line: string): FailedJoin | undefined {
  // Newer agents put a bar before each line, and escape its tab.
  const [, error = ""] = /^[\s|]+(?:\\t)?\* Failed to join \S+ (.*)/.exec(line) ?? [];
  const [, twin] =
    /^Member '([\w.-]{1,128})' has conflicting node ID '[\da-f-]+' with this agent's ID/.exec(error) ?? [];
  if (twin !== undefined) return { reason: "node-id", twin };
  const [, endpoint, why = ""] = /^dial tcp (?:\S+->)?([\da-f.:[\]]{1,47}:\d{1,5}): (.*)/.exec(error) ?? [];
  if (endpoint === undefined) return undefined;
  return { reason: why.includes("timeout") ? "blocked" : why.includes("refused") ? "refused" : "rejected", endpoint };
}

/** Returns the cure for the agent's state. An address that a join cannot reach replaces the list of possible causes. */
export function ownAgentCure(state: OwnAgentState, join: FailedJoin | undefined): string {
  const isAlone = state === "not-joined" || state === "no-servers";
  if (!isAlone || join === undefined || join.reason === "node-id") return OWN_AGENT_STATES[state].cure;
  return (
    `Its connection to ${join.endpoint} ${tcpFailureText(join.reason)}. ` +
    `If a Consul agent runs there, open ${GOSSIP_PORT_TEXT}. If not, start it or correct retry_join.`
  );
}
