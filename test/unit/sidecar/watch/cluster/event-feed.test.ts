/**
 * These tests use a fake agent that responds over HTTP as Consul does, with a ring of events and a hash as the index.
 */
import { Backoff } from "../../../../../src/runtime/limits/backoff.js";
import type { UserEvent } from "../../../../../src/agents/consul/api.js";
import { eventFeed, ownAndNewestEvents } from "../../../../../src/sidecar/watch/cluster/event-feed.js";
import { identity, verifiedBeacon } from "../../../../harness/records.js";
import {
  type Behaviour,
  MisbehavingServer,
  respondWithJson,
  respondWithText,
} from "../../../../harness/misbehaving-server.js";
import { skippingClock } from "../../../../harness/manual-clock.js";

interface FakeEvent {
  id: string;
  name?: string;
}

const ring = (events: readonly FakeEvent[]) =>
  JSON.stringify(
    events
      .slice(-256)
      .map(({ id, name = "ibrl" }) => ({ ID: id, Name: name, Payload: Buffer.from(id).toString("base64"), LTime: 1 })),
  );
const many = (from: number, to: number): FakeEvent[] =>
  Array.from({ length: to - from }, (_, i) => ({ id: `e${from + i}` }));
const HUGE = "18446744073709551615";

describe("eventFeed", () => {
  let server: MisbehavingServer;
  beforeEach(async () => {
    server = new MisbehavingServer();
    await server.start();
  });
  afterEach(() => server.stop());

  /** Serves one response per request, and stops the feed after the last. */
  async function play(answers: Behaviour[], onEvent: (event: UserEvent) => void = () => {}) {
    const controller = new AbortController();
    const clock = skippingClock();
    const log: string[] = [];
    const askedAt: number[] = [];
    server.behave = (request, response, socket) => {
      askedAt.push(clock.ms);
      const next = answers.shift();
      if (next !== undefined) return next(request, response, socket);
      controller.abort();
      response.end();
    };
    const feed = eventFeed(
      {
        consul: server.connect(),
        clock,
        backoff: new Backoff(() => 0.999),
        onEvent: (event) => {
          log.push(event.id);
          onEvent(event);
        },
        onGap: () => log.push("gap"),
        onError: (error) => log.push((error as { code?: string }).code ?? String(error)),
        intervalMs: () => 1_000,
      },
      "ibrl",
    );
    await feed(controller.signal);
    return { log, askedAt, clock, urls: server.requests.map(({ url }) => url) };
  }

  it("delivers each event once and in order, although each read returns the whole ring", async () => {
    const { log, askedAt } = await play([
      respondWithJson(ring(many(0, 2)), { index: "11" }),
      respondWithJson(ring(many(0, 3)), { index: "12" }),
      respondWithJson(ring(many(0, 3)), { index: "12" }),
    ]);
    expect(log).toEqual(["e0", "e1", "e2"]);
    expect(askedAt).toHaveLength(4);
  });

  it("passes the index on unchanged, even if it is above 2^53 or decreases", async () => {
    const { urls, log } = await play([
      respondWithJson(ring(many(0, 1)), { index: HUGE }),
      respondWithJson(ring(many(0, 2)), { index: "9007199254740993" }),
      respondWithJson(ring(many(0, 2)), { index: "5" }),
    ]);
    const indexes = urls.map((url) => new URL(url, "http://consul").searchParams.get("index"));
    expect(indexes).toEqual([null, HUGE, "9007199254740993", "5"]);
    expect(log).toEqual(["e0", "e1"]);
  });

  it("sends a non-blocking request after the index 0", async () => {
    const { urls, log } = await play([
      respondWithJson(ring(many(0, 1)), { index: "0" }),
      respondWithJson(ring(many(0, 1)), { index: "0" }),
    ]);
    expect(urls).toEqual(["/v1/event/list", "/v1/event/list", "/v1/event/list"]);
    expect(log).toEqual(["e0"]);
  });

  it("reports one gap if 300 events arrive between two reads", async () => {
    const { log } = await play([
      respondWithJson(ring(many(0, 10)), { index: "1" }),
      respondWithJson(ring(many(0, 310)), { index: "2" }),
      respondWithJson(ring(many(0, 311)), { index: "3" }),
    ]);
    expect(log).toHaveLength(10 + 256 + 1 + 1);
    expect(log.indexOf("gap")).toBe(10);
    expect(new Set(log).size).toBe(log.length);
  });

  it("detects a gap caused by events of other names, and does not deliver those", async () => {
    const others = many(0, 300).map((event) => ({ ...event, name: "other" }));
    const { log } = await play([
      respondWithJson(ring([{ id: "ours" }]), { index: "1" }),
      respondWithJson(ring([{ id: "ours" }, ...others]), { index: "2" }),
      respondWithJson(ring([...others, { id: "later" }]), { index: "3" }),
    ]);
    expect(log).toEqual(["ours", "gap", "later"]);
  });

  it("sends at most one request per second, however fast the responses come", async () => {
    const { askedAt } = await play(
      Array.from({ length: 20 }, (_, i) => respondWithJson(ring(many(0, i)), { index: `${i + 1}` })),
    );
    const gaps = askedAt.slice(1).map((at, i) => at - (askedAt[i] ?? 0));
    expect(Math.min(...gaps)).toBeGreaterThanOrEqual(1000);
  });

  it("reports each failure, backs off longer each time, and resumes without duplicates", async () => {
    const { log, askedAt, urls } = await play([
      respondWithJson(ring(many(0, 2)), { index: "1" }),
      respondWithText(500, "No cluster leader"),
      respondWithText(200, "<html>", "text/html"),
      (_request, _response, socket) => socket.destroy(),
      respondWithText(429, "slow down"),
      respondWithJson(ring(many(0, 3)), { index: "2" }),
    ]);
    expect(log).toEqual(["e0", "e1", "no-leader", "protocol", "unreachable", "rate-limited", "e2"]);
    const waits = askedAt.slice(2, 6).map((at, i) => Math.round((at - (askedAt[i + 1] ?? 0)) / 1000));
    expect(waits).toEqual([1, 1, 2, 4]);
    expect(urls.slice(2, 6).every((url) => url === "/v1/event/list")).toBe(true);
  });

  it("continues after a handler throws, and does not repeat that event", async () => {
    const { log } = await play(
      [respondWithJson(ring(many(0, 2)), { index: "1" }), respondWithJson(ring(many(0, 2)), { index: "2" })],
      (event) => {
        if (event.id === "e0") throw new Error("boom");
      },
    );
    expect(log).toEqual(["e0", "Error: boom", "e1"]);
  });

  it("stops on abort, during a read or before the first", async () => {
    await expect(play([])).resolves.toMatchObject({ log: [], askedAt: [0] });
    const feed = eventFeed(
      {
        consul: server.connect(),
        clock: skippingClock(),
        backoff: new Backoff(Math.random),
        onEvent: () => {},
        onGap: () => {},
        onError: () => {},
        intervalMs: () => 1_000,
      },
      "ibrl",
    );
    await feed(AbortSignal.abort());
    expect(server.requests).toHaveLength(1);
  });
});

describe("ownAndNewestEvents", () => {
  test("keeps the newest event of each other node, and all with this node's key", () => {
    const by = (n: number, id: string) => ({
      id,
      name: "ibrl",
      payload: verifiedBeacon({ sequence: Number(id) }, identity(n)).sealed,
    });
    const events = [by(1, "1"), by(2, "2"), by(3, "3"), by(1, "4"), by(2, "5")];
    const chosenBy = (own: number) =>
      ownAndNewestEvents(events, Buffer.from(identity(own).publicKey).toString("hex")).map(({ id }) => id);
    expect(chosenBy(1)).toEqual(["1", "3", "4", "5"]);
    expect(chosenBy(2)).toEqual(["2", "3", "4", "5"]);
  });
});
