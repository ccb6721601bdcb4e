import { PauseHistory, pauseEventsIn } from "../../../../../src/features/placement/leader/pause-history.js";
import { storedRecordsInConsul } from "../../../../../src/features/placement/stored-records.js";
import { KvStore } from "../../../../harness/kv-store.js";

const { signal } = new AbortController();
const MINUTE_MS = 60_000;

/** A step has the minute, and the minute at which the pause in force ends. Each step has a new leader. */
async function eventsAfter(steps: readonly (readonly number[])[]) {
  const consul = new KvStore();
  for (const [minute = 0, until] of steps)
    await new PauseHistory({ consul, clock: { nowMs: () => minute * MINUTE_MS } }).record(
      "eu",
      until && until * MINUTE_MS,
      signal,
    );
  const events = pauseEventsIn(await storedRecordsInConsul(consul).eligibility());
  return events.map(({ atMs, reason }) => `${atMs / MINUTE_MS}: ${reason}`);
}

describe("PauseHistory", () => {
  const paused = (minute: number, until: string) => `${minute}: An operator paused all moves until ${until} UTC.`;

  test.each([
    ["no pause", [[1]], []],
    [
      "a pause that outlasts a leader",
      [
        [1, 20],
        [5, 20],
      ],
      [paused(1, "00:20:00")],
    ],
    ["a resume", [[1, 20], [5], [6]], [paused(1, "00:20:00"), "5: An operator ended the pause."]],
    [
      "an extension",
      [
        [1, 20],
        [5, 2_880],
      ],
      [paused(1, "00:20:00"), "5: An operator changed the pause, to last until 1970-01-03 00:00:00 UTC."],
    ],
    [
      "a pause over midnight that is cut short, and then ended",
      [[1_400, 1_500], [1_410, 1_420], [1_415]],
      [
        paused(1_400, "1970-01-02 01:00:00"),
        "1410: An operator changed the pause, to last until 23:40:00 UTC.",
        "1415: An operator ended the pause.",
      ],
    ],
    [
      "an expiry without a leader, and another pause",
      [
        [1, 20],
        [30, 40],
      ],
      [paused(1, "00:20:00"), "20: The pause expired.", paused(30, "00:40:00")],
    ],
  ])("records %s", async (_, steps, events) => {
    expect(await eventsAfter(steps)).toEqual(events);
  });

  test("reads Consul only when the pause changes, or after another leader", async () => {
    const store = new KvStore();
    let reads = 0;
    const consul = { kvPut: store.kvPut.bind(store), kvGet: (key: string) => (reads++, store.kvGet(key)) };
    const history = new PauseHistory({ consul, clock: { nowMs: () => 1 } });
    for (const untilMs of [undefined, undefined, 9, 9]) await history.record("eu", untilMs, signal);
    expect(reads).toBe(2);
    history.forget();
    await history.record("eu", 9, signal);
    expect(reads).toBe(3);
  });
});
