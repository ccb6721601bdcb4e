/**
 * Makes nodes with a bad network ineligible in Nomad, and eligible again once they recover (--nomad-eligibility).
 * eligibility-rules.ts decides. If Nomad refuses a call about one client, the keeper continues with the others.
 */
import { undefinedOnError } from "../../../agents/agent-error.js";
import { forEachConcurrently } from "../../../base/for-each-concurrently.js";
import { isRefusal } from "../../../agents/nomad/api.js";
import type { NomadSteering } from "../../../agents/nomad/steering/calls.js";
import type { NomadClient } from "../../../agents/nomad/steering/clients.js";
import { holdText } from "../../../agents/nomad/steering/stuck-job.js";
import type { Clock } from "../../../runtime/clock.js";
import { CALL_LOST_AFTER_MS } from "../ledger.js";
import type { Round } from "../round/round.js";
import type { UpdateGuard } from "../update-guard.js";
import {
  clientsToRead,
  decideEligibility,
  type EligibilityDecision,
  type EligibilityInput,
} from "./eligibility-rules.js";

export interface EligibilityKeeperDeps {
  nomad: Pick<NomadSteering, "clients" | "client" | "setEligible">;
  guard: Pick<UpdateGuard, "check">;
  clock: Pick<Clock, "nowMs">;
}

export interface EligibilityOutcome {
  /** The round's ledger is out of date, so the round must end. */
  hasLedgerChanged: boolean;
  /** The bad nodes that stay eligible. */
  skipped: Readonly<EligibilityDecision["skipped"]>;
}

const MAX_CONCURRENT_READS = 4;
const UNCHECKED_REASON = "Nomad refuses to show whether a job has a failed update. The leader's log has the error.";

export class EligibilityKeeper {
  constructor(private readonly deps: EligibilityKeeperDeps) {}

  /** Returns undefined if no node is bad or in the ledger. Rejects if Consul or Nomad does not respond. */
  async reconcile(round: Round): Promise<EligibilityOutcome | undefined> {
    const { nomad, clock } = this.deps;
    const { mode, datacenter, ledger, conditions, signal } = round;
    const known = { mode, datacenter, ledger, nodes: conditions.nodes, nowMs: clock.nowMs() };
    const ids = clientsToRead(known);
    if (ids.length === 0) return undefined;
    const listed = await nomad.clients({ signal });
    const clients = new Map<string, NomadClient>();
    // A node can report any text as its Nomad client's ID, so details are requested only for IDs that Nomad lists.
    const existing = listed.filter(({ id }) => ids.includes(id));
    await forEachConcurrently(existing, MAX_CONCURRENT_READS, async ({ id }) => {
      const client = await unlessRefused(round, undefinedOnError("not-found", nomad.client(id, { signal })));
      if (client !== undefined) clients.set(id, client);
    });
    const decidedAtMs = clock.nowMs();
    const input = { ...known, listed, clients, held: new Map<string, string>(), nowMs: decidedAtMs };
    const { notes, actions, calls, skipped } = await this.#decide(input, round);
    const result = await round.write({ ...ledger, notes }, actions);
    if (result === "unchanged" && calls.length === 0) return { hasLedgerChanged: false, skipped };
    // Repeating a call to Nomad does not change the ledger.
    const mayCall = result === "unchanged" ? await round.stillLeads() : result === "written";
    if (!mayCall) return { hasLedgerChanged: true, skipped };
    for (const { clientId, isEligible } of calls) {
      // While this process was frozen, another leader may have deleted the entry. Nobody would then undo the call.
      if (clock.nowMs() - decidedAtMs > CALL_LOST_AFTER_MS / 2) return { hasLedgerChanged: true, skipped };
      await unlessRefused(round, nomad.setEligible(clientId, isEligible, { signal }));
    }
    round.confirmSoon();
    return { hasLedgerChanged: result === "written", skipped };
  }

  /** Decides again while a call concerns a held client, because another node can then take that one's place. */
  async #decide(input: EligibilityInput, round: Round): Promise<EligibilityDecision> {
    const decision = decideEligibility(input);
    const changed = decision.calls.flatMap(({ clientId }) => input.clients.get(clientId) ?? []);
    const holds = await unlessRefused(round, this.deps.guard.check(changed, round.signal));
    const held =
      holds?.flatMap((hold) => hold.clients.map(({ id }) => [id, holdText([hold])] as const)) ??
      changed.map(({ id }) => [id, UNCHECKED_REASON] as const);
    return held.length === 0 ? decision : this.#decide({ ...input, held: new Map([...input.held, ...held]) }, round);
  }
}

/** Resolves with undefined if Nomad refuses the call. */
async function unlessRefused<T>(round: Round, call: Promise<T>): Promise<T | undefined> {
  try {
    return await call;
  } catch (error) {
    if (!isRefusal(error)) throw error;
    round.failLater(error);
    return undefined;
  }
}
