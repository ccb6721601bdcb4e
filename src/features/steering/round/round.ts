/** Declares what round-loop.ts gives to the parts that act in a round. */
import type { ObservedConditions } from "./node-conditions.js";
import type { Ledger, LedgerAction } from "../ledger.js";

/**
 * The mode is the value of --nomad-eligibility, or `stopping` while the leader's sidecar shuts down and cannot know
 * whether another sidecar will take over.
 */
export type EligibilityMode = "off" | "dry-run" | "on" | "stopping";

export interface Round {
  mode: EligibilityMode;
  datacenter: string;
  /** The ledger as the round read it. A round writes the ledger once at most. */
  ledger: Ledger;
  conditions: ObservedConditions;
  signal: AbortSignal;
  /**
   * Stores the ledger with the actions added to its history. `conflict` means that another process leads, or has
   * written the ledger in the meantime. The caller must not call Nomad then.
   */
  write: (ledger: Ledger, actions?: readonly LedgerAction[]) => Promise<"written" | "unchanged" | "conflict">;
  /** Asks Consul whether this process may still call Nomad. A successful write includes that check. */
  stillLeads: () => Promise<boolean>;
  /** Starts the next round early, to record the result of a call to Nomad. */
  confirmSoon: () => void;
  /** Lets the round continue, and reports the error when the round ends. */
  failLater: (error: Error) => void;
}
