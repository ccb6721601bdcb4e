/**
 * Tests forged, foreign and replayed records in service meta, user events and KV, on a real cluster. They are never
 * trusted, and are counted by reason. The fourth agent has no sidecar: the tests write its records.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { serviceMeta, stateDocument, stateKey } from "../../src/beacon/records/consul-documents.js";
import { BEACON, verifyRecord, signRecord, STATE, type Verified } from "../../src/beacon/records/envelope.js";
import { type Beacon, compareRecordOrder } from "../../src/beacon/records/record.js";
import type { RejectReason } from "../../src/beacon/records/rejection.js";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import type { RunFolder } from "../../src/dev/run-folder.js";
import { builtProject, type Finished, runCli } from "../harness/built-cli.js";
import { eventually, startTestCluster, stopTestCluster, testRunFolder } from "../harness/cluster.js";
import { type Instance, instances, listed, listedNode, metric, sidecarOf } from "../harness/observe.js";
import { beacon, context, identity, state } from "../harness/records.js";
import { startSidecars } from "../harness/some-sidecars.js";
import {
  deleteByHand,
  deregisterByHand,
  eventPayloads,
  fireByHand,
  flipped,
  kvText,
  putByHand,
  registerByHand,
} from "../harness/tampering.js";

const WITHIN = { timeoutMs: 30_000 };
let cluster: LocalCluster;
let folder: RunFolder;
let reader: LocalNode;
let victim: LocalNode;
let nodeWithoutSidecar: LocalNode;

beforeAll(async () => {
  builtProject();
  folder = testRunFolder();
  cluster = await startTestCluster({ nodes: 4, servers: 3, sidecars: false });
  [reader, victim, , nodeWithoutSidecar] = cluster.nodes as [LocalNode, LocalNode, LocalNode, LocalNode];
  // The long interval prevents periodic rewrites, so a record that a test restores is still the node's newest.
  await startSidecars(cluster, [0, 1, 2], folder, ["--publish-interval-min=20m"]);
  await eventually(expectHealthy, { timeoutMs: 60_000 });
}, 240_000);
afterAll(async () => {
  await stopTestCluster(cluster);
  await folder?.remove();
}, 60_000);

/** Asserts that every sidecar trusts the three sidecars and has their node records, and lists node-4 as no-sidecar. */
async function expectHealthy(): Promise<void> {
  for (const node of cluster.nodes.slice(0, 3)) {
    const states = await listed(sidecarOf(node));
    expect(states.map(({ node: { name }, trust, sealed_state }) => [name, trust, sealed_state !== undefined])).toEqual([
      ["node-1", "pinned", true],
      ["node-2", "pinned", true],
      ["node-3", "pinned", true],
      ["node-4", "no-sidecar", false],
    ]);
  }
}

const rejections = async (reason: RejectReason, carrier: string): Promise<number> =>
  (await metric(sidecarOf(reader), "hypercore_ibrl_records_rejected_total", { reason, carrier })) ?? NaN;

/** Asserts that `act` raises the reader's rejection counter for this reason and carrier. `act` may run repeatedly. */
async function expectRejection(reason: RejectReason, carrier: string, act: () => Promise<unknown>): Promise<void> {
  const before = await rejections(reason, carrier);
  let actedAtMs = Number.NEGATIVE_INFINITY;
  await eventually(async () => {
    // The node may overwrite the forgery before anybody has read it, so the action is repeated.
    if (performance.now() - actedAtMs > 3_000) {
      await act();
      actedAtMs = performance.now();
    }
    await listed(sidecarOf(reader)); // Node records are read only on demand.
    expect(await rejections(reason, carrier)).toBeGreaterThan(before);
  }, WITHIN);
}

async function instanceOf(name: string): Promise<Instance["Service"]> {
  const found = (await instances(reader.consul)).find(({ Node }) => Node.Node === name);
  if (found === undefined) throw new Error(`${name} has no instance`);
  return found.Service;
}

const contextNow = (node: string) => context({ nowMs: Date.now(), node });
const runStrictListing = (...args: string[]): Promise<Finished> =>
  runCli(["cluster", "metrics", "--strict", ...args], cluster.environment());

/** Returns the victim's beacons from the events that the reader's agent has, oldest first. */
async function victimsBeacons(): Promise<Verified<Beacon>[]> {
  return (await eventPayloads(reader.consul)).flatMap((payload) => {
    const opened = verifyRecord(BEACON, payload, contextNow(victim.name));
    return opened.ok ? [opened.verified] : [];
  });
}

/** Returns a beacon in the victim's name, validly signed with an unknown key. */
const unknownKeyBeacon = (seed: number): Uint8Array =>
  signRecord(BEACON, beacon({ node: victim.name, issuedAtMs: Date.now(), epoch: 1_000_000 }), identity(seed));

describe("forged service meta at another node", () => {
  afterEach(async () => {
    await deregisterByHand(nodeWithoutSidecar.consul);
    await eventually(expectHealthy, WITHIN);
  });

  async function expectNeverTrusted(reason: RejectReason): Promise<void> {
    for (const node of cluster.nodes.slice(0, 3)) {
      await eventually(
        async () =>
          expect(await listedNode(sidecarOf(node), nodeWithoutSidecar.name)).toMatchObject({ trust: "unverified" }),
        WITHIN,
      );
      expect(await listedNode(sidecarOf(node), nodeWithoutSidecar.name)).not.toHaveProperty("beacon");
      expect(await listedNode(sidecarOf(node), victim.name)).toMatchObject({ trust: "pinned", beacon: {} });
    }
    for (const source of [[], ["--consul"]]) {
      const { code, stdout, stderr } = await runStrictListing(...source);
      expect({ code, said: stderr.trimEnd().split("\n").at(-1) }).toEqual({
        code: 3,
        said: "--strict: verification failed for node-4",
      });
      expect(stdout.match(/Beacon: Not available/g)).toHaveLength(1);
      expect((await runStrictListing("--node=node-1", "--node=node-2", "--node=node-3", ...source)).code).toBe(0);
    }
    expect((await runStrictListing("--consul")).stderr).toContain(`warning: node-4: unverified: ${reason}: `);
  }

  test("rejects a copy of another node's beacon as wrong-node", async () => {
    const stolen = await instanceOf(victim.name);
    await expectRejection("wrong-node", "meta", () =>
      registerByHand(nodeWithoutSidecar.consul, { Meta: stolen.Meta, Tags: stolen.Tags }),
    );
    await expectNeverTrusted("wrong-node");
  }, 120_000);

  test.each([
    ["of its signature", -1, "bad-signature"],
    ["of its framing", 0, "malformed-envelope"],
  ] as const)(
    "rejects a beacon with one bit %s changed (byte %s) as %s",
    async (_, at, reason) => {
      const { Meta } = await instanceOf(victim.name);
      const sealed = flipped(Buffer.from(Meta["ibrl-beacon"] ?? "", "base64"), at);
      await expectRejection(reason, "meta", () =>
        registerByHand(nodeWithoutSidecar.consul, {
          Meta: { ...Meta, "ibrl-beacon": Buffer.from(sealed).toString("base64") },
        }),
      );
      await expectNeverTrusted(reason);
    },
    120_000,
  );

  test("rejects a service without a beacon as wrong-purpose", async () => {
    await expectRejection("wrong-purpose", "meta", () =>
      registerByHand(nodeWithoutSidecar.consul, { Meta: { team: "blue" } }),
    );
    await expectNeverTrusted("wrong-purpose");
  }, 120_000);
});

describe("forged service meta at the victim's own agent", () => {
  let honest: Instance["Service"];
  beforeEach(async () => (honest = await instanceOf(victim.name)));
  afterEach(async () => {
    await registerByHand(victim.consul, honest);
    await eventually(expectHealthy, WITHIN);
  });

  test("rejects a price that differs from the signed one: a new reader has no beacon, and others keep the one they have", async () => {
    const price = (await listedNode(sidecarOf(reader), victim.name)).beacon?.["price_per_gb"];
    const forge = () =>
      registerByHand(victim.consul, { ...honest, Meta: { ...honest.Meta, "ibrl-price-microusd": "1" } });
    await expectRejection("readable-mismatch", "meta", forge);
    expect(await listedNode(sidecarOf(reader), victim.name)).toMatchObject({
      trust: "pinned",
      beacon: { price_per_gb: price },
    });
    // The victim may overwrite the forgery before the command reads it.
    await eventually(async () => {
      await forge();
      const { code, stdout, stderr } = await runStrictListing("--consul");
      expect(code).toBe(3);
      expect(stderr).toMatch(
        /warning: node-2: unverified: readable-mismatch: meta ibrl-price-microusd is 1; the signed record has 10000/,
      );
      expect(stdout).not.toContain("$0.0000");
    }, WITHIN);
  }, 60_000);

  test("counts an older beacon of the node as superseded, and keeps the newer one", async () => {
    // Events carry a new beacon at every tick, so they have one that was never in the service meta.
    await eventually(async () => expect((await victimsBeacons()).length).toBeGreaterThan(2), { timeoutMs: 60_000 });
    const held = await instanceOf(victim.name);
    const old = (await victimsBeacons()).find(
      ({ sealed }) => Buffer.from(sealed).toString("base64") !== held.Meta["ibrl-beacon"],
    );
    if (old === undefined) throw new Error("the events hold no other beacon");
    const before = await newest();
    await expectRejection("superseded", "meta", () =>
      registerByHand(victim.consul, { ...honest, Meta: serviceMeta(old) }),
    );
    expect(await newest()).toBeGreaterThanOrEqual(before);
    expect((await runStrictListing()).code).toBe(0); // An older record in a slower carrier is not a verification failure.
  }, 120_000);

  test("counts a replay of the previous meta as superseded, although it was once accepted", async () => {
    const previous = verifyRecord(BEACON, Buffer.from(honest.Meta["ibrl-beacon"] ?? "", "base64"), {
      ...contextNow(victim.name),
    });
    if (!previous.ok) throw new Error(previous.detail);
    // The node may have written its meta after its last event.
    const current = await eventually(async () => {
      const newest = (await victimsBeacons()).at(-1);
      if (newest === undefined || compareRecordOrder(newest.record, previous.verified.record) <= 0)
        throw new Error("no event is newer");
      return newest;
    }, WITHIN);
    // A reader that missed the newer meta sees no replay, so both writes are repeated together.
    await expectRejection("superseded", "meta", async () => {
      await registerByHand(victim.consul, { ...honest, Meta: serviceMeta(current) });
      await eventually(async () => expect((await instanceOf(victim.name)).Meta).toEqual(serviceMeta(current)), WITHIN);
      await sleep(1_500); // Readers read at most once per second.
      await registerByHand(victim.consul, honest);
    });
    expect(await listedNode(sidecarOf(reader), victim.name)).toMatchObject({ trust: "pinned" });
  }, 60_000);

  async function newest(): Promise<number> {
    const { sealed_beacon: sealed = "" } = await listedNode(sidecarOf(reader), victim.name);
    const opened = verifyRecord(BEACON, Buffer.from(sealed, "base64"), contextNow(victim.name));
    if (!opened.ok) throw new Error(opened.detail);
    return opened.verified.record.sequence;
  }
});

describe("forged user event", () => {
  test("counts a replayed event as superseded, and keeps the newer record", async () => {
    const [old] = await victimsBeacons();
    if (old === undefined) throw new Error("the agent holds no event of the victim");
    await expectRejection("superseded", "event", () => fireByHand(nodeWithoutSidecar.consul, old.sealed));
    const { sealed_beacon } = await listedNode(sidecarOf(reader), victim.name);
    expect(sealed_beacon).not.toBe(Buffer.from(old.sealed).toString("base64"));
  }, 60_000);

  test("rejects another key in the victim's name as pin-conflict, and keeps the pinned key", async () => {
    const { beacon: honest } = await listedNode(sidecarOf(reader), victim.name);
    await expectRejection("pin-conflict", "event", () => fireByHand(nodeWithoutSidecar.consul, unknownKeyBeacon(77)));
    const after = await listedNode(sidecarOf(reader), victim.name);
    expect(after).toMatchObject({ trust: "pinned", beacon: { beacon_node_id: honest?.["beacon_node_id"] } });
    expect(await metric(sidecarOf(reader), "hypercore_ibrl_nodes", { trust: "pinned" })).toBe(3);
  }, 60_000);

  test.each<[string, RejectReason, () => Uint8Array | Promise<Uint8Array>]>([
    ["foreign bytes", "malformed-envelope", () => Buffer.from("an event of somebody else")],
    [
      "a beacon with one signature bit changed",
      "bad-signature",
      async () => flipped((await victimsBeacons()).at(-1)?.sealed ?? new Uint8Array(), -1),
    ],
    ["an oversized payload", "oversized", () => Buffer.alloc(360, 0x0a)],
    [
      "a node record",
      "wrong-purpose",
      () => signRecord(STATE, state({ node: "node-2", issuedAtMs: Date.now() }), identity(78)),
    ],
    [
      "another datacenter's beacon",
      "wrong-node",
      () => signRecord(BEACON, beacon({ datacenter: "dc2", issuedAtMs: Date.now() }), identity(79)),
    ],
    [
      "a beacon from the future",
      "issued-in-future",
      () => signRecord(BEACON, beacon({ issuedAtMs: Date.now() + 3_600_000 }), identity(80)),
    ],
    [
      "an expired beacon",
      "expired",
      () => signRecord(BEACON, beacon({ issuedAtMs: Date.now() - 3_600_000 }), identity(81)),
    ],
  ])(
    "rejects %s as %s",
    async (_, reason, payload) => {
      const bytes = await payload();
      await expectRejection(reason, "event", () => fireByHand(nodeWithoutSidecar.consul, bytes));
      await expectHealthy();
    },
    60_000,
  );

  test("does not list a node that is not in the catalog", async () => {
    let made = 0;
    const invented = () =>
      signRecord(BEACON, beacon({ node: `no-such-node-${String((made += 1))}`, issuedAtMs: Date.now() }), identity(82));
    await expectRejection("unknown-node", "event", () => fireByHand(nodeWithoutSidecar.consul, invented()));
    // Its key is not stored either.
    const pins = readFileSync(join(sidecarOf(reader).stateFolder, "pins.json"), "utf8");
    expect([pins.includes("no-such-node"), pins.includes("node-3")]).toEqual([false, true]);
    expect((await listed(sidecarOf(reader))).map(({ node }) => node.name)).toEqual([
      "node-1",
      "node-2",
      "node-3",
      "node-4",
    ]);
  }, 60_000);
});

describe("forged node record in KV", () => {
  /** The victim's newest record. It can change while the forgery is in place. */
  let honest: string;
  let forged: string;
  beforeEach(async () => {
    honest = await kvText(reader.consul, stateKey(victim.name));
    forged = "";
  });
  afterEach(async () => {
    await deleteByHand(reader.consul, stateKey(nodeWithoutSidecar.name));
    if ((await kvText(reader.consul, stateKey(victim.name))) === forged)
      await putByHand(reader.consul, stateKey(victim.name), honest);
    await eventually(expectHealthy, WITHIN);
  });

  async function overwrite(by: string | Uint8Array): Promise<void> {
    const stored = await kvText(reader.consul, stateKey(victim.name));
    const text = Buffer.from(by).toString();
    if (stored === text) return;
    if (stored !== forged) honest = stored;
    forged = text;
    await putByHand(nodeWithoutSidecar.consul, stateKey(victim.name), by);
  }
  /**
   * Keeps `by` at the victim's key until `seen` passes. The node may overwrite it at any time, so it is written again.
   */
  const keepForgedUntil = (by: string | Uint8Array, seen: () => Promise<void>): Promise<void> =>
    eventually(async () => {
      await overwrite(by);
      await seen();
    }, WITHIN);
  /** Asserts that the victim's beacon, which is a separate record, is still listed, and its node record is not. */
  async function expectNoNodeRecord(): Promise<void> {
    const shown = await listedNode(sidecarOf(reader), victim.name);
    expect(shown).toMatchObject({ trust: "pinned", beacon: {} });
    expect(shown).not.toHaveProperty("sealed_state");
  }

  test.each<[string, RejectReason, (document: string) => string]>([
    [
      "its readable copy edited",
      "readable-mismatch",
      (text) => text.replace(/"address": "[^"]*"/, '"address": "203.0.113.9"'),
    ],
    [
      "a workload added to its readable copy",
      "readable-mismatch",
      (text) => text.replace('"workloads": null', '"workloads": []'),
    ],
    [
      "a bit of its signature changed",
      "bad-signature",
      (text) => {
        const document = JSON.parse(text) as { sealed: string };
        return JSON.stringify({
          ...document,
          sealed: Buffer.from(flipped(Buffer.from(document.sealed, "base64"), -1)).toString("base64"),
        });
      },
    ],
    ["other JSON in its place", "malformed-envelope", () => '{"v":1}'],
    ["no JSON in its place", "malformed-envelope", () => "\u0000 nothing"],
  ])(
    "rejects a record with %s as %s",
    async (_, reason, change) => {
      const changed = change(honest);
      expect(changed).not.toBe(honest);
      await expectRejection(reason, "kv", () => overwrite(changed));
      await keepForgedUntil(changed, expectNoNodeRecord);
      expect((await listedNode(sidecarOf(reader), "node-3")).sealed_state).toBeDefined();
      await keepForgedUntil(changed, async () => {
        const { code, stdout } = await runCli(["cluster", "list", "--consul", "--json"], cluster.environment());
        expect({ code, node: (JSON.parse(stdout) as { nodes: object[] }).nodes[1] }).toMatchObject({
          code: 0,
          node: { workloads: null, detail: expect.stringContaining(reason) },
        });
      });
    },
    60_000,
  );

  test("rejects a record under another node's key as wrong-node, and does not show it for that node", async () => {
    await expectRejection("wrong-node", "kv", () =>
      putByHand(nodeWithoutSidecar.consul, stateKey(nodeWithoutSidecar.name), honest),
    );
    const shown = await listedNode(sidecarOf(reader), nodeWithoutSidecar.name);
    expect(shown).toMatchObject({ trust: "no-sidecar" });
    expect(shown).not.toHaveProperty("sealed_state");
  }, 60_000);

  test("does not show a record that another key signed next to the victim's beacon", async () => {
    const opened = verifyRecord(
      STATE,
      signRecord(STATE, state({ node: victim.name, issuedAtMs: Date.now(), epoch: 1_000_000 }), identity(83)),
      contextNow(victim.name),
    );
    if (!opened.ok) throw new Error(opened.detail);
    await keepForgedUntil(stateDocument(opened.verified), expectNoNodeRecord);
  }, 60_000);

  test("skips foreign values of 512 KiB and reads the other records, and the restarted node overwrites its own", async () => {
    const foreign = Buffer.alloc(512 * 1024, 0x78);
    await putByHand(nodeWithoutSidecar.consul, "ibrl/v1/nodes/dump", foreign);
    await expectRejection("malformed-envelope", "kv", () => overwrite(foreign));
    await keepForgedUntil(foreign, expectNoNodeRecord);
    for (const name of ["node-1", "node-3"])
      expect((await listedNode(sidecarOf(reader), name)).sealed_state).toBeDefined();
    expect((await runStrictListing("--consul", "--node=node-1", "--node=node-3")).code).toBe(0);

    await sidecarOf(victim).restart();
    await putByHand(nodeWithoutSidecar.consul, "ibrl/v1/nodes/dump", ""); // The value is emptied, because only its size matters.
    await eventually(expectHealthy, { timeoutMs: 60_000 });
    honest = await kvText(reader.consul, stateKey(victim.name));
  }, 180_000);

  test("counts a replayed record as superseded, and keeps showing the newer one", async () => {
    const old = honest;
    const oldEpoch = epochOf((JSON.parse(old) as { sealed: string }).sealed);
    // A restarted node writes again when its first measurements arrive, so any record of the new epoch may be shown.
    const expectNewEpoch = async (): Promise<void> =>
      expect(epochOf((await listedNode(sidecarOf(reader), victim.name)).sealed_state)).toBeGreaterThan(oldEpoch);
    await sidecarOf(victim).restart();
    await eventually(expectNewEpoch, { timeoutMs: 60_000 });
    await expectRejection("superseded", "kv", () => overwrite(old));
    await expectNewEpoch();
  }, 180_000);

  function epochOf(sealedState = ""): number {
    const opened = verifyRecord(STATE, Buffer.from(sealedState, "base64"), contextNow(victim.name));
    if (!opened.ok) throw new Error(opened.detail);
    return opened.verified.record.epoch;
  }
});
