import * as fc from "fast-check";
import { EventDeduplicator, AGENT_EVENT_BUFFER_SIZE } from "../../../../../src/sidecar/watch/cluster/event-feed.js";

const event = (n: number) => ({ id: `id-${n}`, name: "e", payload: new Uint8Array(0) });
const events = (from: number, to: number) => Array.from({ length: to - from }, (_, i) => event(from + i));
/** Returns the ring of an agent that has received the events 0 to `seen`. */
const ringAfter = (seen: number) => events(Math.max(0, seen - AGENT_EVENT_BUFFER_SIZE), seen);

describe("EventDeduplicator", () => {
  it("returns the initial ring once, without a gap", () => {
    const window = new EventDeduplicator();
    expect(window.take(ringAfter(300))).toMatchObject({ gap: false, fresh: { length: AGENT_EVENT_BUFFER_SIZE } });
    expect(window.take(ringAfter(300))).toEqual({ gap: false, fresh: [] });
  });

  it("reports no gap while one event of the last ring remains", () => {
    const window = new EventDeduplicator();
    window.take(ringAfter(300));
    const { fresh, gap } = window.take(ringAfter(300 + AGENT_EVENT_BUFFER_SIZE - 1));
    expect({ gap, fresh: fresh.map(({ id }) => id) }).toEqual({
      gap: false,
      fresh: events(300, 300 + AGENT_EVENT_BUFFER_SIZE - 1).map(({ id }) => id),
    });
  });

  it.each([0, 1, 44])("reports a gap if the ring was replaced and %i events were missed", (missed) => {
    const window = new EventDeduplicator();
    window.take(ringAfter(300));
    expect(window.take(ringAfter(300 + AGENT_EVENT_BUFFER_SIZE + missed))).toMatchObject({
      gap: true,
      fresh: { length: AGENT_EVENT_BUFFER_SIZE },
    });
  });

  it("reports a gap if an empty ring is full at the next read", () => {
    const window = new EventDeduplicator();
    window.take([]);
    expect(window.take(ringAfter(AGENT_EVENT_BUFFER_SIZE - 1)).gap).toBe(false);
    const overrun = new EventDeduplicator();
    overrun.take([]);
    expect(overrun.take(ringAfter(300)).gap).toBe(true);
  });

  it("reports a gap if the agent restarted with another ring", () => {
    const window = new EventDeduplicator();
    window.take(events(0, 10));
    expect(window.take([])).toEqual({ gap: true, fresh: [] });
    expect(window.take(events(20, 21))).toEqual({ gap: false, fresh: [event(20)] });
  });

  it("returns an event once even if it is in the ring twice or reappears", () => {
    const window = new EventDeduplicator();
    expect(window.take([event(1), event(1), event(2)]).fresh).toEqual([event(1), event(2)]);
    expect(window.take([event(2), event(3), event(1)]).fresh).toEqual([event(3)]);
  });

  it("remembers the last eight rings of IDs, whatever the length of the ring", () => {
    const window = new EventDeduplicator();
    expect(window.take(events(0, 10_000)).fresh).toEqual(events(10_000 - 8 * AGENT_EVENT_BUFFER_SIZE, 10_000));
    expect(window.take(events(0, 10_000)).fresh).toEqual([]);
    window.take([event(10_000)]); // This event evicts the oldest ID.
    expect(
      window.take(events(10_000 - 8 * AGENT_EVENT_BUFFER_SIZE, 10_000 - 8 * AGENT_EVENT_BUFFER_SIZE + 2)).fresh,
    ).toEqual([event(10_000 - 8 * AGENT_EVENT_BUFFER_SIZE)]);
  });

  it("returns each event once and reports each overflow, for any timing of events and reads", async () => {
    const bursts = fc.array(fc.integer({ min: 0, max: 2 * AGENT_EVENT_BUFFER_SIZE }), { maxLength: 40 });
    await fc.assert(
      fc.property(bursts, fc.array(fc.nat({ max: AGENT_EVENT_BUFFER_SIZE - 1 })), (arrivals, repeated) => {
        const window = new EventDeduplicator();
        const given = new Set<string>();
        let seen = 0;
        for (const [read, burst] of arrivals.entries()) {
          const before = seen;
          seen += burst;
          const ring = ringAfter(seen);
          const doubled = repeated.flatMap((at) => ring[at] ?? []);
          const { fresh, gap } = window.take([...ring, ...doubled]);
          expect(fresh.filter(({ id }) => given.has(id))).toEqual([]);
          for (const { id } of fresh) given.add(id);
          // Each missed event must cause a gap, and a burst that fits in the ring must arrive completely.
          if (read > 0 && burst > AGENT_EVENT_BUFFER_SIZE) expect(gap).toBe(true);
          if (read > 0 && burst < AGENT_EVENT_BUFFER_SIZE) expect(gap).toBe(false);
          const due = gap || read === 0 ? ringAfter(seen) : events(before, seen);
          expect(due.filter(({ id }) => !given.has(id))).toEqual([]);
        }
      }),
      { numRuns: 50 },
    );
  });
});
