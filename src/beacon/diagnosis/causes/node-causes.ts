/**
 * Has the words for faults that need a person, and that are not the network's. Each is a hint on a kind of kinds.ts,
 * because an older reader ignores an unknown hint, but discards an incident of an unknown kind. Pure.
 */
import type { CauseWords } from "./words.js";
import { timeText } from "../../../base/text/figure-text.js";
import { quoteForShell } from "../../../base/text/shell-word.js";

export type NodeCauseHint =
  /** The node signs with a key that is not the pinned one. */
  | { type: "new-key" }
  /** The node's sidecar has lost the Nomad client on its own host. */
  | { type: "nomad-client" }
  /** The node's sidecar is short of CPU time. This is the 95th percentile of the host's delay. */
  | { type: "starved"; p95Us: number }
  /** The records of all nodes are overdue. */
  | { type: "all-overdue" };

export const NO_WRITES_CURE =
  "Check the logs of Consul's servers, and whether their disks are full or slow. " +
  "If `consul kv put KEY VALUE` works on another node, check the connection from this node to the servers.";

/** A stolen token can cause a new key too, so no command that accepts it may come before the comparison. */
export function newKeyWords(node: string): CauseWords {
  return {
    text: `${node} is back with a new signing key.`,
    past: `The new key of ${node} was refused`,
    proof: "Its measurements are rejected until you accept the key.",
    cure:
      `First compare the key from \`hypercore identity show\` on ${node}, or from its sidecar's log, with the key that ` +
      "`hypercore trust list` shows on another node. " +
      `If they match, run \`hypercore trust allow ${quoteForShell(node)}=KEY\` (if you have no operator key to sign with, run the command that \`trust list\` prints). ` +
      `If they differ, replace the Consul token of ${node}, because another host is using it. ` +
      "If new machines often reuse old names, turn on the sidecars' setting `allow-name-reuse`.",
  };
}

export function nomadClientWords(node: string): CauseWords {
  return {
    text: `The Nomad client on ${node} is down.`,
    past: `The Nomad client on ${node} was down`,
    proof: "The sidecar on the same host cannot reach Nomad, so this is not a network problem.",
    cure: `Start Nomad on ${node}, and check its log. If Nomad was removed on purpose, restart the sidecar there.`,
  };
}

export function starvedWords(node: string, p95Us: number): CauseWords {
  return {
    text: `${node} is short of CPU.`,
    past: `${node} was short of CPU`,
    proof: `One packet in 20 waits ${timeText(p95Us)} or more for its sidecar, which is not a network problem.`,
    cure: `Check the CPU load and CPU quota of ${node}, and whether it is swapping.`,
  };
}

export const ALL_OVERDUE_WORDS: CauseWords = {
  text: "All nodes have stopped publishing measurements.",
  past: "No node published measurements",
  proof: "Consul still serves reads, but no sidecar has written new results.",
  cure:
    "The sidecars' Consul token may have been revoked: `hypercore install` replaces it. " +
    "If `consul kv put KEY VALUE` fails too, check the disks of Consul's servers. Otherwise check this host's clock.",
};
