import { LeaderMessages } from "../../../../../src/features/incidents/notify/leader-messages.js";
import type { Message } from "../../../../../src/features/incidents/notify/messages.js";
import { type Failover, failoversKey } from "../../../../../src/features/placement/targets/stored-failovers.js";
import { rebalancingKey } from "../../../../../src/features/steering/notices/stored-rebalancing.js";
import { KvStore } from "../../../../harness/kv-store.js";

const START_MS = Date.UTC(2031, 2, 9, 4, 5, 6);
const MINUTE_MS = 60_000;
const FOLLOWED = ["7 of 7 jobs followed within 3 min 10 s."];

function failover(minute: number, lines?: string[]): Failover {
  const atMs = START_MS + minute * MINUTE_MS;
  const place = { selector: "ledger[tag=rw]", policies: ["near-ledger"], node: "sql-9", place: "on sql-9, in west" };
  const outcome = lines && { outcome: { atMs: atMs + 4 * MINUTE_MS, lines } };
  return { ...place, sinceMs: atMs, movedAtMs: atMs, count: 1, movers: [], ...outcome };
}

/** Returns a function that runs a round at this minute, and returns the messages of that round. */
function sidecar(consul = new KvStore()) {
  const queued: Message[] = [];
  const notifier = { isSender: true, queue: (message: Message) => void queued.push(message) };
  let nowMs = START_MS;
  const sender = () => ({ node: "web-4", datacenter: "eu" });
  const messages = new LeaderMessages({ consul, notifier, sender, incidents: () => [], clock: { nowMs: () => nowMs } });
  return async (minute: number, failovers: Failover[], isSender = true) => {
    nowMs = START_MS + minute * MINUTE_MS;
    notifier.isSender = isSender;
    await consul.kvPut(failoversKey("eu"), JSON.stringify({ failovers }));
    await messages.round(new AbortController().signal);
    return queued.splice(0);
  };
}

describe("LeaderMessages", () => {
  test("sends one message when a failover has its outcome, and another ID if the primary gets there again", async () => {
    const roundAt = sidecar();
    expect(await roundAt(1, [failover(0)])).toEqual([]);
    const [first, ...others] = await roundAt(4, [failover(0, FOLLOWED)]);
    expect(others).toEqual([]);
    expect(first).toMatchObject({ status: "info", finding: { kind: "failover", nodes: ["sql-9"], sinceMs: START_MS } });
    expect(first?.text.split("\n")).toEqual([
      "INFO in eu: `rw.ledger` has moved, and is now on sql-9, in west.",
      "7 of 7 jobs followed within 3 min 10 s.",
      "It began at 04:05:06 UTC. Details: hypercore cluster faults",
    ]);
    expect(await roundAt(5, [failover(0, FOLLOWED)])).toEqual([]);
    const again = await roundAt(94, [failover(0, FOLLOWED), failover(90, FOLLOWED)]);
    expect(again.map(({ id }) => id === first?.id)).toEqual([false]);
  });

  test("sends each report on rebalancing once, also if a later failover was sent before it", async () => {
    const consul = new KvStore();
    const roundAt = sidecar(consul);
    const failovers = [failover(0, FOLLOWED)];
    expect(await roundAt(4, failovers)).toHaveLength(1);
    const lines = ["IBRL has moved 2 allocations to rebalance 1 job: shop/<!channel> (2)."];
    const report = { atMs: START_MS + 3.9 * MINUTE_MS, sinceMs: START_MS, lines };
    await consul.kvPut(rebalancingKey("eu"), JSON.stringify({ report }));
    const [message, ...others] = await roundAt(4.1, failovers);
    expect(message).toMatchObject({ status: "info", finding: { kind: "rebalancing", nodes: [], text: lines[0] } });
    expect(message?.text).not.toContain("<!channel>");
    expect(message?.text).toMatch(/\nIt began at 04:05:06 UTC. Details: hypercore cluster explain$/);
    expect([others, await roundAt(5, failovers)]).toEqual([[], []]);
  });

  test.each([
    [0, "The move was made at 04:05:06 UTC."],
    [2.5, "The moves were made from 04:05:06 to 04:07:36 UTC."],
  ])("gives the times of a round whose last move came %d minutes after its first", async (minutes, text) => {
    const consul = new KvStore();
    const untilMs = START_MS + minutes * MINUTE_MS;
    const report = { atMs: START_MS + 40 * MINUTE_MS, sinceMs: START_MS, untilMs, lines: ["IBRL has moved …"] };
    await consul.kvPut(rebalancingKey("eu"), JSON.stringify({ report }));
    const [message] = await sidecar(consul)(40, []);
    expect(message?.text).toContain(`\n${text} Details`);
    expect(message?.finding).toMatchObject({ sinceMs: START_MS, untilMs });
  });

  test("sends nothing for a target that no job follows", async () => {
    expect(await sidecar()(4, [failover(0, [])])).toEqual([]);
  });

  test("as a new sender, sends only the outcomes from around the hand-over", async () => {
    const roundAt = sidecar();
    const failovers = [failover(0, FOLLOWED), failover(20, FOLLOWED)];
    expect(await roundAt(24, failovers, false)).toEqual([]);
    expect(await roundAt(24.5, failovers)).toMatchObject([{ finding: { sinceMs: START_MS + 20 * MINUTE_MS } }]);
  });
});
