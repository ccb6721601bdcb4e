/** Keeps the ledger within the size of a KV value, because no move can begin or end while Consul refuses it. It does no I/O. */
import { omitUndefined } from "../../../base/omit-undefined.js";
import { encodeLedger, type Ledger } from "../ledger.js";

/** Consul allows 512 KiB by default. */
export const MAX_LEDGER_BYTES = 480_000;

/** Returns the ledger without as few of its least useful entries as are needed to make it fit. */
export function fitLedger(ledger: Ledger): Ledger {
  const fits = (one: Ledger) => Buffer.byteLength(encodeLedger(one)) <= MAX_LEDGER_BYTES;
  if (fits(ledger)) return ledger;
  const entries = expendableEntries(ledger);
  const dropping = (count: number) => without(ledger, new Set(entries.slice(0, count)));
  let [tooFew, enough] = [0, entries.length];
  while (enough - tooFew > 1) {
    const count = Math.floor((tooFew + enough) / 2);
    if (fits(dropping(count))) enough = count;
    else tooFew = count;
  }
  return dropping(enough);
}

/**
 * Lists the entries that may go, the least useful first. What a leader must finish, undo or wait for is not among them: the
 * ineligible clients, the open moves with their attempts and actions, and the failed replacements.
 */
function expendableEntries({ moves, actions, refusals = [], following }: Ledger): object[] {
  const { stays = [], dryRuns = [], groupAttempts = [] } = following ?? {};
  const open = new Set<string | undefined>(moves.map(({ allocationId }) => allocationId));
  const isClosed = ({ allocationId }: { allocationId?: string | undefined }) => !open.has(allocationId);
  const attempts = groupAttempts.filter(isClosed).sort((a, b) => a.misses - b.misses || a.atMs - b.atMs);
  return [
    ...refusals.filter(({ untilMs }) => untilMs !== undefined),
    ...dryRuns.filter(({ waiting }) => waiting.length === 0),
    ...attempts.filter(({ misses }) => misses === 0),
    // These explain why an allocation stays. Each list begins with its most useful entries.
    ...stays.toReversed(),
    ...refusals.filter(({ untilMs }) => untilMs === undefined).reverse(),
    ...dryRuns.filter(({ waiting }) => waiting.length > 0).reverse(),
    // Without its misses, a group would be stopped in vain again.
    ...attempts.filter(({ misses }) => misses > 0),
    ...actions.filter(isClosed),
  ];
}

function without(ledger: Ledger, dropped: ReadonlySet<object>): Ledger {
  const { actions, refusals, following } = ledger;
  const isKept = (entry: object) => !dropped.has(entry);
  return {
    ...ledger,
    actions: actions.filter(isKept),
    refusals: refusals?.filter(isKept),
    following: following && {
      ...following,
      ...omitUndefined({
        groupAttempts: following.groupAttempts?.filter(isKept),
        dryRuns: following.dryRuns?.filter(isKept),
      }),
      stays: following.stays.filter(isKept),
    },
  };
}
