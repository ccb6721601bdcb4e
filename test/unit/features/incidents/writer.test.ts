/** Runs the lease, the writer and the store of several sidecars on one KV store, in virtual time. */
import { ConsulError } from "../../../../src/agents/consul/api.js";
import type { Fault } from "../../../../src/beacon/diagnosis/summary/faults.js";
import type { Incident } from "../../../../src/beacon/incidents/incident.js";
import { Lease, type Offer } from "../../../../src/features/incidents/lease.js";
import { listingOf } from "../../../../src/features/incidents/listing.js";
import { Notifier } from "../../../../src/features/incidents/notify/notifier.js";
import {
  incidentDocument,
  incidentKey,
  leaseKey,
  MAX_DOCUMENT_BYTES,
  verifyIncident,
  verifyLease,
} from "../../../../src/features/incidents/store/documents.js";
import { type IncidentKv, IncidentStore } from "../../../../src/features/incidents/store/incident-store.js";
import { Writer } from "../../../../src/features/incidents/writer.js";
import { onTick } from "../../../../src/runtime/loops.js";
import { KvStore } from "../../../harness/kv-store.js";
import { NOW_MS } from "../../../harness/records.js";
import { VirtualTime } from "../../../harness/virtual-time.js";
import { asStored, at, down, fault, signingOf, WRITER } from "./some-faults.js";

class Cluster {
  readonly clock = new VirtualTime(NOW_MS);
  readonly kv = new KvStore();
  readonly sidecars: { n: number; lease: Lease; looks: number }[] = [];
  present: Fault[] = [];
  readonly messages: string[] = [];
  /** The webhook takes this long to respond. */
  responseMs = 0;
  reads = 0;
  #draws = 0;

  constructor(readonly size = 3) {}

  start(n: number, offer: Partial<Offer> = {}, signing = signingOf(n)) {
    const { clock, kv } = this;
    const stop = new AbortController();
    const state = { error: undefined as ConsulError | undefined, isDenied: false, warnings: 0, looks: 0, offer };
    const guard = <T>(call: () => Promise<T>): Promise<T> => (state.error ? Promise.reject(state.error) : call());
    const consul: IncidentKv = {
      kvGet: (key) => guard(() => ((this.reads += 1), kv.kvGet(key))),
      kvKeys: (...args) => guard(() => kv.kvKeys(...args)),
      kvList: (...args) => guard(() => kv.kvList(...args)),
      kvDelete: (key) => guard(() => kv.kvDelete(key)),
      kvPut: (...args) =>
        state.isDenied
          ? Promise.reject(new ConsulError("permission", "kv.put", "", { permission: "key:write" }))
          : guard(() => kv.kvPut(...args)),
    };
    const common = {
      clock,
      logger: { info: () => {}, warn: () => void (state.warnings += 1) },
      signing: () => signing,
    };
    const lease = new Lease({
      consul,
      random: () => ((this.#draws += 1) * 0.618) % 1,
      offer: () => ({ canNotify: false, hasFinding: false, hasFailed: false, ...state.offer }),
      sidecars: () => this.size,
      onResult: () => {},
      ...common,
    });
    const observe = async () => (
      (state.looks += 1),
      { present: this.present, ended: [], actions: [], isMeasured: () => true, isBeingLocated: () => false }
    );
    const notifier = new Notifier({
      random: () => 0.5,
      sender: () => signing,
      outages: () => [],
      post: async ({ sender, status }, signal) => {
        this.messages.push(`${sender} ${status}`);
        if (this.responseMs > 0) await clock.sleep(this.responseMs, signal);
      },
      onSent: (ids, signal) => writer.storeSent(ids, signal),
      onResult: () => {},
      ...common,
    });
    const store = new IncidentStore(consul);
    const writer: Writer = new Writer({
      lease,
      store,
      observe,
      notifier: offer.canNotify ? notifier : undefined,
      ...common,
    });
    if (offer.canNotify) void notifier.run(stop.signal);
    void lease.run(stop.signal);
    void onTick(clock, 5_000, (signal) => writer.round(signal), { onResult: () => {} })(stop.signal);
    const sidecar = Object.assign(state, { n, lease, stop: () => stop.abort() });
    this.sidecars.push(sidecar);
    return sidecar;
  }

  get writers(): number[] {
    return this.sidecars.filter(({ lease }) => lease.isHeld).map(({ n }) => n);
  }

  get records() {
    return [...this.kv.entries.values()].flatMap(({ key, value }) => verifyIncident(key, value) ?? []);
  }

  get stored(): Incident[] {
    return this.records.map(({ record }) => record.incident);
  }

  /** Checks each second that there is at most one writer. */
  async pass(seconds: number): Promise<void> {
    for (let i = 0; i < seconds; i += 1) {
      await this.clock.pass(1_000);
      expect(this.writers.length).toBeLessThanOrEqual(1);
    }
  }
}

describe("Lease", () => {
  test("only one sidecar reads the whole cluster, and at rest it writes only its lease", async () => {
    const cluster = new Cluster();
    for (const n of [1, 2, 3]) cluster.start(n);
    await cluster.pass(120);
    expect(cluster.sidecars.map(({ looks }) => looks > 0)).toEqual([true, false, false]);
    expect([...cluster.kv.entries.keys()]).toEqual([leaseKey("dc1")]);
    expect(cluster.kv.writes).toHaveLength(25);
  });

  test.each([50, 170])(
    "knows a lapse of %i s, although a write that timed out is stored at its end",
    async (outageS) => {
      const cluster = new Cluster();
      const [first, second] = [cluster.start(1), cluster.start(2)];
      await cluster.pass(60);
      first.stop();
      const { kv } = cluster;
      const put = kv.kvPut.bind(kv);
      let held: Parameters<typeof put> | undefined;
      kv.kvPut = (...args) => ((held = args), Promise.reject(new ConsulError("timeout", "kv.put", "")));
      await cluster.pass(outageS);
      kv.kvPut = put;
      expect(await put(...held!)).toBe(true);
      await cluster.pass(25);
      expect(second.lease.lapse?.sinceMs).toBe(NOW_MS + 60_000);
    },
  );

  test("prefers a sidecar that can notify, and among those one without a finding", async () => {
    const cluster = new Cluster();
    cluster.start(1);
    const second = cluster.start(2, { canNotify: true, hasFinding: true });
    await cluster.clock.pass(30_000);
    expect(cluster.writers).toEqual([2]);
    cluster.start(3, { canNotify: true });
    await cluster.clock.pass(30_000);
    second.offer = { canNotify: true };
    await cluster.pass(60);
    expect(cluster.writers).toEqual([3]);
  });

  test("a token without the right gets one warning, and takes part once it has the right", async () => {
    const cluster = new Cluster();
    const sidecar = cluster.start(1);
    sidecar.isDenied = true;
    await cluster.clock.pass(3_600_000);
    expect([sidecar.warnings, sidecar.looks, cluster.kv.entries.size]).toEqual([1, 0, 0]);
    sidecar.isDenied = false;
    await cluster.clock.pass(310_000);
    expect(cluster.writers).toEqual([1]);
  });

  test("300 waiting sidecars read about ten times a second, and still replace a dead writer in 30 s", async () => {
    const cluster = new Cluster(300);
    const [first, signing] = [cluster.start(0, {}, signingOf(1, "first")), signingOf(2)];
    for (let n = 1; n < 300; n += 1) cluster.start(n, {}, { ...signing, node: `node-${n}` });
    await cluster.clock.pass(60_000);
    cluster.reads = 0;
    await cluster.clock.pass(60_000);
    expect(cluster.reads / 60).toBeLessThan(12);
    first.stop();
    await cluster.pass(30);
    expect(cluster.writers).toEqual([expect.any(Number)]);
  });
});

describe("Writer", () => {
  test("stores a cause that comes late, writes nothing for its rising count, and ends with the last count", async () => {
    const cluster = new Cluster();
    const counted = (count: number) => {
      const causes = [{ counter: "crc", device: "eth0", count, sinceMs: at(0), untilMs: at(count) }];
      return [{ node: "node-3", read: ["crc"], causes }];
    };
    const incidentWrites = () =>
      [...cluster.kv.entries.values()]
        .filter(({ key }) => key !== leaseKey("dc1"))
        .map(({ modifyIndex }) => modifyIndex);
    cluster.start(1);
    cluster.present = [fault(["node-3"], 0)];
    await cluster.pass(40);
    cluster.present = [fault(["node-3"], 0, { counters: counted(10) })];
    await cluster.pass(5);
    expect(cluster.stored[0]?.finding.counters).toEqual(counted(10));
    const written = incidentWrites();
    for (const count of [200, 4_100]) {
      cluster.present = [fault(["node-3"], 0, { counters: counted(count) })];
      await cluster.pass(70);
    }
    expect(incidentWrites()).toEqual(written);
    cluster.present = [];
    await cluster.pass(15);
    expect(cluster.stored).toMatchObject([{ untilMs: expect.any(Number), finding: { counters: counted(4_100) } }]);
  });

  test.each(["dies", "is cut off"])("another sidecar continues the incident if the writer %s", async (how) => {
    const cluster = new Cluster();
    const [first] = [cluster.start(1), cluster.start(2)];
    cluster.present = [fault(["node-3"], 0)];
    await cluster.pass(20);
    const [{ id }] = cluster.stored as [Incident];
    if (how === "dies") first.stop();
    else first.error = new ConsulError("timeout", "kv.put", "");
    cluster.present = [down("node-1", 20)];
    await cluster.pass(40);
    first.error = undefined;
    await cluster.pass(30);
    expect(cluster.writers).toEqual([2]);
    expect(cluster.records.map(({ record }) => record)).toMatchObject([
      { node: "node-2", incident: { id, untilMs: expect.any(Number) } },
      { node: "node-2", text: "node-1 is down." },
    ]);
  });

  test("writes growing figures once a minute, and the worst ones with the end", async () => {
    const cluster = new Cluster();
    cluster.start(1);
    for (let i = 1; i <= 30; i += 1) {
      cluster.present = [fault(["node-3"], 0, { lossRatio: i / 100 })];
      await cluster.pass(5);
    }
    cluster.present = [];
    await cluster.pass(120);
    expect(cluster.stored).toMatchObject([{ finding: { worst: { lossRatio: 0.3 } }, untilMs: at(160) }]);
    expect(cluster.kv.writes.filter(({ set }) => set[0] !== leaseKey("dc1"))).toHaveLength(4);
  });

  test("restores a spoiled incident, and lists it as cut short without a writer", async () => {
    const cluster = new Cluster();
    const sidecar = cluster.start(1);
    cluster.present = [down("node-3", 0)];
    await cluster.pass(20);
    const [incident] = cluster.stored as [Incident];
    await cluster.kv.kvPut(incidentKey("dc1", incident), "{}");
    await cluster.pass(80);
    sidecar.stop();
    const lease = verifyLease(leaseKey("dc1"), cluster.kv.entries.get(leaseKey("dc1"))?.value ?? Buffer.of())?.record;
    const listedAt = (seconds: number) => listingOf(cluster.records, lease, { sinceMs: 0 }, at(seconds));
    expect(listedAt(200)).toEqual({ incidents: [incident], isStored: true, writer: "node-1" });
    expect(listedAt(500)).toMatchObject({ incidents: [{ untilMs: at(100), isCutShort: true }], isStored: false });
  });
});

describe("incidentDocument", () => {
  const names = (prefix: string) => Array.from({ length: 500 }, (_, i) => `${prefix}-${i}-`.padEnd(64, "x"));
  const some = {
    id: "3f9a1c07",
    level: "bad",
    sinceMs: at(0),
    occurrences: 1,
    lastSinceMs: at(0),
    actions: [],
  } as const;
  const documentOf = (incident: Incident) => incidentDocument(asStored(incident), WRITER, at(9));

  test.each<[string, Partial<Incident>]>([
    [
      "a boundary of 1,000 nodes",
      fault(names("a"), 0, { scope: "boundary", sides: [{ nodes: names("a") }, { nodes: names("b") }] }),
    ],
    [
      "traces and counters",
      fault(names("a"), 0, {
        scope: "boundary",
        sides: [{ nodes: names("a") }, { nodes: names("b") }],
        counters: names("a")
          .slice(0, 4)
          .map((node) => ({ node, read: names("crc").slice(0, 16), causes: [] })),
        traces: names("a")
          .slice(0, 2)
          .map((node) => ({
            node,
            peer: node,
            atMs: at(0),
            port: 1,
            failingPorts: [1],
            failing: { sourcePort: 1, hops: names("f").slice(0, 16) },
          })),
      }),
    ],
    ["an invalid hint", fault(["a"], 0, { hint: { type: "server", address: "", port: 1, failure: "blocked" } })],
    [
      "long reasons",
      {
        ...fault(names("a").slice(0, 1), 0),
        actions: names("a")
          .slice(0, 6)
          .map((node) => ({ atMs: at(1), node, what: "moved", reason: "é".repeat(900), isDryRun: true })),
      },
    ],
  ])("stays below 4 kB with %s", (_, more) => {
    const silence = { id: "12345678", mode: "silenced", reason: "ü".repeat(500), untilMs: at(5) } as const;
    const incident = { ...some, ...fault(["a"], 0), silence, ...more };
    const value = Buffer.from(documentOf(incident));
    expect(value.length).toBeLessThanOrEqual(MAX_DOCUMENT_BYTES);
    expect(verifyIncident(incidentKey("dc1", incident), value)?.record.incident).toEqual(asStored(incident));
    const { kind, scope, nodes } = incident.finding;
    expect(asStored(incident)).toMatchObject({
      id: some.id,
      finding: { kind, scope, nodes: expect.arrayContaining(nodes.slice(0, 2)) },
    });
  });

  test("is readable, and is refused after an edit, under another key, or with an unknown kind", () => {
    const incident = { ...some, ...fault(["node-3"], 0), untilMs: at(540) };
    const [key, text] = [incidentKey("dc1", incident), documentOf(incident)];
    expect(JSON.parse(text).incident.text).toMatch(/^node-3 lost packets for 9 min\. Measured: 10 % /);
    expect(verifyIncident(key, Buffer.from(text))).toBeDefined();
    expect(verifyIncident(key, Buffer.from(text.replace("9 min", "1 min")))).toBeUndefined();
    expect(verifyIncident(key.replace("3f9a", "0000"), Buffer.from(text))).toBeUndefined();
    const odd = { ...incident, finding: { ...incident.finding, scope: "planet" as never } };
    expect(verifyIncident(key, Buffer.from(incidentDocument(odd, signingOf(1), at(9))))).toBeUndefined();
  });
});

describe("Writer with a notifier", () => {
  test("tells the end of a fault after a snapshot from before its beginning was restored", async () => {
    const cluster = new Cluster();
    cluster.start(1, { canNotify: true });
    cluster.present = [down("node-3", 0)];
    await cluster.clock.pass(60_000);
    cluster.kv.entries.clear();
    cluster.present = [];
    await cluster.clock.pass(120_000);
    expect(cluster.messages).toEqual(["node-1 firing", "node-1 resolved"]);
  });

  test("logs and tells that a limit has left a bad link without an incident", async () => {
    const cluster = new Cluster();
    const sidecar = cluster.start(1, { canNotify: true });
    const links = Array.from({ length: 9 }, (_, i) => fault(["a", `b${i}`], -600));
    cluster.present = links.slice(0, 8);
    await cluster.clock.pass(60_000);
    expect([cluster.messages.length, sidecar.warnings]).toEqual([1, 0]);
    cluster.present = links;
    await cluster.clock.pass(60_000);
    expect([cluster.messages.length, sidecar.warnings, cluster.stored.length]).toEqual([2, 1, 8]);
  });

  test("stores a sent message before the next round, so that the next writer does not repeat it", async () => {
    const cluster = new Cluster();
    const first = cluster.start(1, { canNotify: true });
    await cluster.clock.pass(40_000);
    cluster.start(2, { canNotify: true });
    cluster.present = [down("node-3", 40)];
    for (let second = 0; second < 30 && cluster.messages.length === 0; second++) await cluster.clock.pass(1_000);
    first.stop();
    await cluster.clock.pass(90_000);
    cluster.present = [];
    await cluster.clock.pass(20_000);
    expect(cluster.messages).toEqual(["node-1 firing", "node-2 resolved"]);
  });

  test.each([1_500, 4_500])(
    "a handover repeats no message that the webhook accepts after %i ms",
    async (responseMs) => {
      for (let handoverMs = 5_000; handoverMs <= 20_000; handoverMs += 2_500) {
        const cluster = new Cluster();
        cluster.responseMs = responseMs;
        cluster.start(1, { canNotify: true, hasFinding: true });
        await cluster.clock.pass(40_000);
        cluster.present = [down("node-3", 40)];
        await cluster.clock.pass(handoverMs);
        cluster.start(2, { canNotify: true });
        await cluster.clock.pass(60_000);
        expect([handoverMs, cluster.writers, cluster.messages.length]).toEqual([handoverMs, [2], 1]);
      }
    },
  );
});
