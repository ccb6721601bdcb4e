/** Lets the placement leader keep the stored notices up to date. The watchdog reads them, and a sidecar sends them. */
import { isDeepStrictEqual } from "node:util";
import type { ConsulApi } from "../../../agents/consul/api.js";
import { jobKey } from "../../../agents/nomad/job-name.js";
import { readLedger } from "../ledger.js";
import type { Stay } from "../moves/stay.js";
import { findRankStatus, type RankStatus } from "../ranks/rank-status.js";
import type { UpdateGuard } from "../update-guard.js";
import { BlockedMoves, type BlockedMovesDeps, isRefused, isStranded } from "./blocked-moves.js";
import { type ReplacementReader, reviewFailedReplacements } from "./failed-replacements.js";
import { reviewFrozenRanks } from "./frozen-ranks.js";
import { reviewHoldingJobs } from "./held-clients.js";
import type { LostPolicies } from "./lost-policies.js";
import { noticesKey, readNotices, type StoredNotices } from "./stored-notices.js";

export interface NoticeKeeperDeps extends Omit<BlockedMovesDeps, "isFrozen"> {
  consul: Pick<ConsulApi, "kvGet" | "kvPut">;
  tracker: ReplacementReader;
  lostPolicies: Pick<LostPolicies, "review">;
  guard: Pick<UpdateGuard, "holds" | "stuckJobs">;
  stays: () => readonly Stay[];
  /** The stays of the allocations that are on a faulty client, or farther from a target than their blocks ask. */
  misplaced: () => readonly Stay[];
  rankStatus: () => readonly RankStatus[];
  /** Returns the datacenter if this process was the placement leader at the last check, otherwise undefined. */
  leads: () => string | undefined;
  stillLeads: (signal: AbortSignal) => Promise<boolean>;
}

type Blocked = Record<"refused" | "stranded", BlockedMoves>;

export class NoticeKeeper {
  /** Absent while this process does not lead. */
  #blocked: Blocked | undefined;

  constructor(private readonly deps: NoticeKeeperDeps) {}

  /** Writes only if something has changed. Rejects with ConsulError or LedgerError. */
  async round(signal: AbortSignal): Promise<void> {
    const datacenter = this.deps.leads();
    if (datacenter === undefined) this.#blocked = undefined;
    // In its first round, a leader may not have ranked yet.
    else if (this.#blocked === undefined) this.#blocked = this.#beginTerm();
    else await this.#update(datacenter, this.#blocked, signal);
  }

  #beginTerm(): Blocked {
    const isFrozen = (policy: string) => findRankStatus(this.deps.rankStatus(), policy)?.problem !== undefined;
    const deps = { isFrozen, ...this.deps };
    return { refused: new BlockedMoves(deps, isRefused), stranded: new BlockedMoves(deps, isStranded) };
  }

  async #update(datacenter: string, { refused, stranded }: Blocked, signal: AbortSignal): Promise<void> {
    const { consul, tracker, lostPolicies, guard, stays, misplaced, rankStatus, stillLeads, clock } = this.deps;
    const { notices: before, index } = await readNotices(consul, datacenter, { signal });
    const { ledger } = await readLedger(consul, datacenter, { signal });
    const nowMs = clock.nowMs();
    const lost = await lostPolicies.review(before.frozenRanks, signal);
    const failed = await reviewFailedReplacements(before.failedReplacements, ledger, tracker, { nowMs, signal });
    // A failed replacement holds its job back, and has a notice of its own.
    const unexplained = misplaced().filter((stay) => failed.every((one) => jobKey(one) !== jobKey(stay)));
    const notices: StoredNotices = {
      failedReplacements: failed,
      blockedMoves: await refused.review(before.blockedMoves, stays(), ledger, signal),
      strandedJobs: await stranded.review(before.strandedJobs, unexplained, ledger, signal),
      holdingJobs: await reviewHoldingJobs(before.holdingJobs, guard, { nowMs, signal }),
      ...reviewFrozenRanks(before, rankStatus(), lost, nowMs),
    };
    if (!isDeepStrictEqual(notices, before) && (await stillLeads(signal)))
      await consul.kvPut(noticesKey(datacenter), JSON.stringify(notices), { cas: index, signal });
  }
}
