/** Reads the facts that a leader of release 0.10 or earlier stores only inside a sentence. */
import type { LedgerAction } from "../ledger.js";
import { allocationText, type NamedAllocation } from "./move-step.js";

/** The pattern is data: it quotes the text that those leaders store, so it must not follow a rewording of our errors. */
export function permissionInRefusal(refusal: string): string | undefined {
  return /lacks namespace:([\w-]+)/.exec(refusal)?.[1];
}

export function isNamedInReason(allocation: NamedAllocation, { allocationId, reason }: LedgerAction): boolean {
  return allocationId === undefined && reason.startsWith(allocationText(allocation));
}
