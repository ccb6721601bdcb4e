/** Invents every field that one node can sign about others, except its link reports, which lies.ts falsifies. */
import { AGENT_CAUSE_NAMES } from "../../../src/beacon/diagnosis/causes/agent-causes.js";
import type { NodeState } from "../../../src/beacon/records/record.js";
import { decodeState, encodeState, MAX_AGENT_FAULTS } from "../../../src/beacon/records/codecs/state-codec.js";
import { keyOf } from "../links.js";
import { state } from "../records.js";

/** No finding may ever contain this text. */
export const FOREIGN_TEXT = "any text";

/** Returns the fields as a reader decodes them. `text` goes wherever the wire format takes free text. */
export function hearsayAbout(victim: { name: string; number: number }, text: string, atMs: number): Partial<NodeState> {
  const peer = victim.name;
  const peerKey = keyOf(victim.number);
  const faults = ["no-answer", "flapping", "loss"] as const;
  // A state has no room for all causes, so the victims get different ones.
  const causes =
    victim.number % 2 === 0 ? AGENT_CAUSE_NAMES.slice(0, MAX_AGENT_FAULTS) : AGENT_CAUSE_NAMES.slice(-MAX_AGENT_FAULTS);
  const fields: Partial<NodeState> = {
    agentFaults: causes.map((cause) => ({ cause, node: peer, address: text, sinceMs: atMs })),
    otherFaults: faults.map((what) => ({ peer, fault: { what, sinceMs: atMs, lossRatio: 1, interruptions: 9 } })),
    traces: [{ peer, atMs, port: 8862, failingPorts: [1], bridge: text }],
    unknownSender: text,
    unreachedNomadServer: { address: text, port: 4647, failure: "rejected", sinceMs: atMs, advertiser: text },
    observations: [{ peer, scorePpm: 0 }],
    uptimes: [{ keyId: peerKey.slice(0, 16), observedS: 1e9, downPpm: 1e6 }],
    workOutcomes: [{ peerKey, ran: 0, failed: 64 }],
    bandwidthTests: [{ id: 1, peer, endedAtMs: atMs, kbit: 1, isSteady: true, hasSent: false }],
    downWorkloads: {
      count: 1,
      oldest: [{ id: text, name: text, node: peer, status: text, reason: text, sinceMs: atMs, decisionId: text }],
    },
    clockClaims: [90_000, 80_000, -70_000].map((offsetMs) => ({ node: peer, offsetMs })),
    watchesRaft: true,
  };
  return Object.fromEntries(Object.entries(decodeState(encodeState(state(fields)))).filter(([key]) => key in fields));
}
