/** The command recognizes these texts in the answer of a sidecar, which can be of another release. */
import { OWN_AGENT_STATES, ownAgentText } from "../../../../src/beacon/diagnosis/causes/agent-causes.js";
import { isTokenRevoked, UNKNOWN_TOKEN_TEXT } from "../../../../src/beacon/diagnosis/summary/own-failures.js";

test("a revoked token keeps the wording of release 0.12", () => {
  const detail = "agent.self: Consul does not know the ACL token (expired, deleted or mistyped)";
  expect(UNKNOWN_TOKEN_TEXT).toBe("does not know the ACL token");
  expect(isTokenRevoked({ source: "consul-agent", reason: "refused", detail, sinceMs: 0, forMs: 0 })).toBe(true);
});

test.each([
  ["not-joined", "This node's Consul agent has not joined a cluster."],
  ["no-servers", "This node's Consul agent has not joined, or has lost all servers."],
  ["calls-fail", "This node's Consul agent reaches the servers' port, but its calls fail."],
  ["no-leader", "This node's Consul server sees no leader."],
  ["frozen", "This node's Consul agent runs, but does not respond."],
] as const)("the agent's state %s keeps the wording of release 0.12", (state, text) => {
  expect(ownAgentText({ detail: `${text} Some advice.` })).toBe(OWN_AGENT_STATES[state].text);
});
