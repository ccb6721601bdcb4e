import type { Incident } from "../../../../../src/beacon/incidents/incident.js";
import { omitUndefined } from "../../../../../src/base/omit-undefined.js";
import type { DependencyOutage } from "../../../../../src/beacon/trust/node-view.js";
import type { Message } from "../../../../../src/features/incidents/notify/messages.js";
import { Notifier } from "../../../../../src/features/incidents/notify/notifier.js";
import { decodeOutbox } from "../../../../../src/beacon/incidents/outbox.js";
import { statusError } from "../../../../../src/features/incidents/notify/post.js";
import { VirtualTime } from "../../../../harness/virtual-time.js";

const MINUTE_MS = 60_000;
const NO_SERVERS: DependencyOutage = { source: "consul-servers", reason: "no-leader", sinceMs: 0, forMs: 0 };
const SILENCE = { id: "s", mode: "silenced", reason: "" } as const;

type Change = { [Field in keyof Incident]?: Incident[Field] | undefined };

/** Plays the writer: every 5 s it stores what the notifier says with each incident, through JSON as KV does. */
function cluster(refusal: (message: Message) => Error | false = () => false) {
  const time = new VirtualTime(Date.UTC(2026, 0, 2, 3));
  const incidents = new Map<string, Incident>();
  const received: Message[] = [];
  const world = { isReceiverUp: true, isWriter: true, attempts: 0, outages: [] as DependencyOutage[] };
  let running = new AbortController();
  const start = () => {
    running.abort();
    running = new AbortController();
    const started = new Notifier({
      clock: time,
      random: () => 0.5,
      logger: { info: () => {}, warn: () => {} },
      sender: () => ({ node: "node-1", datacenter: "dc1" }),
      outages: () => world.outages,
      post: async (message) => {
        world.attempts += 1;
        if (!world.isReceiverUp) throw new Error("down");
        const error = refusal(message);
        if (error) throw error;
        received.push(message);
      },
      onSent: async () => {},
      onResult: () => {},
    });
    void started.run(running.signal);
    return started;
  };
  let notifier = start();
  const write = () => {
    if (world.outages.length > 0) return;
    if (!world.isWriter) return notifier.standBy();
    for (const [id, one] of incidents)
      set(id, { told: decodeOutbox(JSON.parse(JSON.stringify(notifier.outboxOf(one) ?? null))) });
    notifier.offer([...incidents.values()]);
  };
  const pass = async (ms: number) => {
    for (let left = ms; left > 0; left -= 5_000) {
      write();
      await time.pass(5_000);
    }
  };
  const set = (id: string, change: Change = {}) => {
    const { level = "bad" } = change;
    const finding = { kind: "loss", scope: "host", level, nodes: [id], links: 3 };
    const sinceMs = time.nowMs();
    const fresh = { id, level, finding, sinceMs, lastSinceMs: sinceMs, occurrences: 1, actions: [] };
    incidents.set(id, omitUndefined({ ...fresh, ...incidents.get(id), ...change }) as Incident);
  };
  const change = async (id: string, to: Change = {}) => {
    set(id, to);
    await pass(10_000);
  };
  return {
    time,
    world,
    received,
    pass,
    set,
    change,
    end: (id: string) => change(id, { untilMs: time.nowMs() }),
    told: () => received.map(({ id, status }) => `${id} ${status}`),
    sender: () => notifier,
    replaceSender: () => void (notifier = start()),
  };
}

describe("Notifier", () => {
  test("names a lost zone and a database's host in each message about them, also after a change of the sender", async () => {
    const { set, pass, received, time, replaceSender } = cluster();
    const labels: Record<string, Change> = {
      a: { lostZone: "west" },
      b: { lostZone: "west" },
      db: { lostZone: "west", service: "orders" },
    };
    const groups = [["a", "b"], ["db"], ["d"]];
    for (const together of groups) {
      for (const id of together)
        set(id, {
          condition: "down",
          finding: { kind: "no-answer", scope: "host", level: "bad", nodes: [id], links: 3 },
          ...labels[id],
        });
      await pass(MINUTE_MS);
    }
    replaceSender();
    for (const together of groups) {
      for (const id of together) set(id, { untilMs: time.nowMs() });
      await pass(MINUTE_MS);
    }
    expect(received.map(({ text }) => text)).toEqual(
      [
        /^FIRING in dc1: Zone west is down or cut off. a and b do not answer. Check .*\nSummary/,
        /^FIRING in dc1: Zone west is down or cut off. a, b and db do not .*\ndb is down.\ndb is a host of orders.\n/,
        /^FIRING in dc1: d is down/,
        /^RESOLVED in dc1: Zone west was down or cut off. db still does not answer.\nSummary/,
        /^RESOLVED in dc1: Zone west was down or cut off.\ndb was down for 3 min.\ndb is a host of orders.\n/,
        /^RESOLVED in dc1: d was down/,
      ].map((pattern) => expect.stringMatching(pattern)),
    );
  });

  test.each([
    [
      ["host", "cluster"],
      ["host", "cluster"],
    ],
    [
      ["link", "host", "boundary"],
      ["link", "host", "boundary"],
    ],
    [["host", "host"], ["host"]],
  ] as const)("follows a fault whose scope is %j in turn", async (scopes, told) => {
    const { change, received } = cluster();
    for (const scope of scopes)
      await change("a", { finding: { kind: "loss", scope, level: "bad", nodes: ["x"], links: 1 } });
    expect(received).toMatchObject(told.map((scope) => ({ id: "a", status: "firing", finding: { scope } })));
  });

  test.each([
    [{ isAboutLink: true }, ["a firing"]],
    [{}, []],
  ] as const)("continues a node's outbox of release 0.13 with the fields %j", async (fields, messages) => {
    const { change, told, pass } = cluster();
    await change("a", { told: { status: "firing", sent: 1, due: [], ...fields } });
    await pass(MINUTE_MS);
    expect(told()).toEqual(messages);
  });

  test("sends firing when an incident becomes bad and resolved when it ends, and nothing for a degraded one", async () => {
    const { change, end, told } = cluster();
    await change("a", { level: "degraded" });
    await change("b", { level: "degraded" });
    expect(told()).toEqual([]);
    for (const level of ["bad", "degraded", "bad"] as const) await change("a", { level });
    await end("a");
    await end("b");
    expect(told()).toEqual(["a firing", "a resolved"]);
  });

  test("sends one more firing for any number of returns, and resolved after 30 quiet minutes", async () => {
    const { change, end, told, pass } = cluster();
    for (let outage = 0; outage < 6; outage++) {
      await change("a", { untilMs: undefined });
      await end("a");
    }
    await pass(29 * MINUTE_MS);
    expect(told()).toEqual(["a firing", "a resolved", "a firing"]);
    await pass(2 * MINUTE_MS);
    expect(told().slice(3)).toEqual(["a resolved"]);
  });

  test("sends nothing for a silenced incident until its silence ends", async () => {
    const { change, end, told } = cluster();
    await change("a", { silence: SILENCE });
    await change("b", { silence: SILENCE });
    await end("b");
    expect(told()).toEqual([]);
    await change("a", { silence: undefined });
    expect(told()).toEqual(["a firing"]);
  });

  test("repeats firing when a later silence ends, but not each time that a fault crosses the silence's limit", async () => {
    const { change, end, told } = cluster();
    for (const isSilenced of [false, true, false, true, false, true])
      await change("a", { silence: isSilenced ? SILENCE : undefined });
    await end("a");
    expect(told()).toEqual(["a firing", "a firing", "a resolved"]);
  });

  test("names the node in a second message only if the first one has named a link", async () => {
    const { change, received, world, pass } = cluster();
    const link = {
      kind: "loss",
      scope: "link",
      level: "bad",
      nodes: ["x", "y"],
      links: 1,
    } satisfies Incident["finding"];
    const node = { ...link, scope: "host", nodes: ["y"] } satisfies Incident["finding"];
    for (const id of ["told", "pending"]) {
      world.isReceiverUp = id === "told";
      for (const finding of [link, node, node]) await change(id, { finding });
    }
    world.isReceiverUp = true;
    await pass(MINUTE_MS);
    expect(received.map(({ id, text }) => `${id}${/: .*? loses/.exec(text)?.[0]}`)).toEqual([
      "told: x ↔ y loses",
      "told: y loses",
      "pending: y loses",
    ]);
  });

  test("sends no resolved if a silenced fault ends because its node has died", async () => {
    const { change, told, time } = cluster();
    await change("a");
    await change("a", { silence: SILENCE });
    await change("a", { untilMs: time.nowMs(), isCutShort: true });
    expect(told()).toEqual(["a firing"]);
  });

  test("is not stopped by a known key, and sends nothing for a part of another incident", async () => {
    const { change, told } = cluster();
    await change("a", { silence: { ...SILENCE, mode: "known" } });
    await change("b", { partOf: "a" });
    expect(told()).toEqual(["a firing"]);
  });

  test("tells a fault that was over when it was recorded, unless it was short or is settled", async () => {
    const { change, told, time } = cluster();
    const ago = (since: number, until: number) => ({
      sinceMs: time.nowMs() - since * MINUTE_MS,
      untilMs: time.nowMs() - until * MINUTE_MS,
    });
    await change("missed", ago(9, 2));
    await change("short", ago(2.5, 2));
    await change("settled", ago(90, 31));
    expect(told()).toEqual(["missed firing", "missed resolved"]);
  });

  test("backs off while the receiver is down, and the next sender delivers a fault that has ended meanwhile", async () => {
    const { change, end, told, pass, world, replaceSender } = cluster();
    world.isReceiverUp = false;
    await change("a");
    await end("a");
    await pass(10 * MINUTE_MS);
    expect(world.attempts).toBeGreaterThan(20);
    expect(world.attempts).toBeLessThan(40);
    replaceSender();
    await pass(MINUTE_MS);
    world.isReceiverUp = true;
    await pass(35_000);
    expect(told()).toEqual(["a firing", "a resolved"]);
  });

  test("repeats a message only if the sender dies before the incident counts it", async () => {
    const { set, told, pass, replaceSender } = cluster();
    set("a");
    await pass(5_000);
    replaceSender();
    await pass(10_000);
    replaceSender();
    await pass(MINUTE_MS);
    expect(told()).toEqual(["a firing", "a firing"]);
  });

  test("sends one summary for 200 incidents that begin at once", async () => {
    const { set, pass, received } = cluster();
    for (let index = 0; index < 200; index++) set(`n${index}`);
    await pass(MINUTE_MS);
    expect(received).toMatchObject([{ id: "summary", status: "firing", incidents: { length: 200 } }]);
    expect(received[0]?.text.split("\n")).toHaveLength(12);
    expect(received[0]?.text).toContain("And 190 more.");
  });

  test.each([400, 413, 500])("shortens a message that gets status %i, and sends the next one whole", async (status) => {
    const { change, pass, received } = cluster(
      ({ finding, id, text }) => ((id === "large" && finding !== null) || text.includes("odd")) && statusError(status),
    );
    for (const id of ["large", "odd", "next"]) await change(id).then(() => pass(30_000));
    expect(received).toMatchObject([
      { id: "large", finding: null, text: expect.stringContaining("large loses packets") },
      { id: "summary", status: "firing", text: expect.stringContaining("rejected the full text") },
      { id: "next", finding: { kind: "loss" } },
    ]);
  });

  test.each([[[503, 503, 503, 503, 500, 500]], [[400, 400, 502, 400, 400]]])(
    "sends only the whole message to a receiver that recovers after %j",
    async (statuses) => {
      const errors = statuses.map((status) => statusError(status));
      const { change, pass, received } = cluster(() => errors.shift() ?? false);
      await change("a").then(() => pass(3 * MINUTE_MS));
      expect(received).toMatchObject([{ id: "a", finding: { kind: "loss" } }]);
    },
  );

  test.each([403, 500])("sends the whole message once, whenever a receiver recovers from status %i", async (status) => {
    for (let failures = 1; failures <= 12; failures += 1) {
      const errors = Array.from({ length: failures }, () => statusError(status));
      const { change, pass, received } = cluster(() => errors.shift() ?? false);
      await change("a").then(() => pass(4 * MINUTE_MS));
      expect(received.filter(({ finding }) => finding !== null)).toMatchObject([{ id: "a" }]);
    }
  });

  test("drops nothing if every form is refused, and the next sender knows the message's age", async () => {
    const { change, pass, time, sender, replaceSender } = cluster(() => statusError(400));
    const dueAtMs = time.nowMs();
    await change("a").then(() => pass(MINUTE_MS));
    expect(sender().isFailing).toBe(true);
    replaceSender();
    await pass(5_000);
    expect([sender().isFailing, sender().unsentSinceMs]).toEqual([false, dueAtMs]);
  });

  test("obeys Retry-After, and does not hand over for it", async () => {
    const { change, pass, world, sender } = cluster(() => statusError(429, "120"));
    await change("a").then(() => pass(110_000));
    expect([world.attempts, sender().isFailing]).toEqual([1, false]);
    await pass(10_000);
    expect(world.attempts).toBe(2);
  });

  test("joins the nodes that Consul loses one by one, and does not hold up another fault", async () => {
    const { set, pass, received } = cluster();
    set("lossy");
    for (let n = 0; n < 12; n++) {
      set(`n${n}`, { finding: { kind: "no-answer", scope: "host", level: "bad", nodes: [`n${n}`], links: 3 } });
      await pass(5_000);
    }
    await pass(20_000);
    expect(received).toMatchObject([{ id: "lossy" }, { text: expect.stringContaining("12 nodes are unresponsive") }]);
  });

  test("resolves a fault that has been only degraded for 30 minutes, and tells its next bad phase", async () => {
    const { change, pass, told } = cluster();
    await change("a");
    await change("a", { level: "degraded" }).then(() => pass(29 * MINUTE_MS));
    expect(told()).toEqual(["a firing"]);
    await pass(2 * MINUTE_MS).then(() => change("a", { level: "bad" }));
    expect(told()).toEqual(["a firing", "a resolved", "a firing"]);
  });

  test("sends two messages a minute in a lasting storm, and names each incident once", async () => {
    const { set, pass, received } = cluster();
    const ids = Array.from({ length: 120 }, (_, index) => `n${index}`);
    for (const id of ids) {
      set(id);
      await pass(5_000);
    }
    await pass(30_000);
    expect(received.length).toBeLessThanOrEqual(10 + 21);
    expect(received.flatMap((one) => one.incidents ?? [one]).map(({ id }) => id)).toEqual(ids);
  });

  test("says once that the last sender has not reached Consul for 60 s, also if the connection flaps", async () => {
    const { pass, world, received } = cluster();
    await pass(5_000);
    world.outages = [NO_SERVERS];
    await pass(55_000);
    expect(received).toEqual([]);
    for (let flap = 0; flap < 5; flap++) {
      world.outages = [NO_SERVERS];
      await pass(20_000);
      world.outages = [];
      await pass(5_000);
    }
    world.isWriter = false;
    await pass(30_000);
    expect(received.map(({ status, text }) => [status, text.split("\n")[0]])).toEqual([
      ["firing", "FIRING in dc1: node-1 has been unable to reach Consul since 03:00:06 UTC."],
      ["resolved", "RESOLVED in dc1: node-1 can reach Consul again."],
    ]);
    expect(received[0]?.text).toContain(
      "\nRun hypercore cluster top on node-1 to see the cause. If you use hypercore install",
    );
    expect(received[1]?.id).toBe(received[0]?.id);
  });

  test("says once and without a wait that Consul accepts no writes, and when it does again", async () => {
    const { pass, world, received } = cluster();
    await pass(5_000);
    world.outages = [{ ...NO_SERVERS, reason: "no-writes", leader: "server-2" }];
    await pass(2_000);
    expect(received).toHaveLength(1);
    await pass(10 * MINUTE_MS);
    world.outages = [];
    await pass(30_000);
    expect(received.map(({ text }) => text)).toEqual([
      expect.stringMatching(
        /^FIRING in dc1: Consul has not accepted any writes from node-1 since[^]*Consul's leader is server-2[^]*disks/,
      ),
      "RESOLVED in dc1: Consul accepts writes again.",
    ]);
  });

  test("sends nothing from a sidecar that is not the writer, also without Consul", async () => {
    const { change, pass, world, received } = cluster();
    await pass(5_000);
    world.isWriter = false;
    await change("a");
    world.outages = [NO_SERVERS];
    await pass(3 * MINUTE_MS);
    expect(received).toEqual([]);
  });
});

describe("decodeOutbox", () => {
  test.each([undefined, null, 3, {}, { status: "firing", sent: -1, due: [] }, { status: "firing", sent: 0, due: [1] }])(
    "ignores %j",
    (value) => expect(decodeOutbox(value)).toBeUndefined(),
  );
});
