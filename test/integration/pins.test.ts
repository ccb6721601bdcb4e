/** Tests on a real cluster that the pinned keys on a sidecar's disk protect it against a pinned key rewritten in KV. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { pinKey, serviceMeta } from "../../src/beacon/records/consul-documents.js";
import { BEACON, verifyRecord, signRecord } from "../../src/beacon/records/envelope.js";
import { formatPin } from "../../src/beacon/trust/pins.js";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { builtProject, type Finished, runCli } from "../harness/built-cli.js";
import { eventually, startTestCluster, stopTestCluster } from "../harness/cluster.js";
import { instances, listedNode, metric, sidecarOf } from "../harness/observe.js";
import { beacon, context, identity } from "../harness/records.js";
import { deregisterByHand, kvText, putByHand, registerByHand } from "../harness/tampering.js";

const OTHER_IDENTITY = identity(90);
const OTHER_KEY = Buffer.from(OTHER_IDENTITY.publicKey).toString("hex");
/** Pinned keys are read again once per publish interval, about 6 s here. */
const SEEN_WITHIN = { timeoutMs: 60_000 };
let cluster: LocalCluster;
let reader: LocalNode;
let other: LocalNode;
let victim: LocalNode;
let honestPin: string;

const KEY = pinKey("dc1", "node-3");
const runStrictListing = (...args: string[]): Promise<Finished> =>
  runCli(["cluster", "metrics", "--strict", ...args], cluster.environment());
const trustAt = async (node: LocalNode): Promise<string> => (await listedNode(sidecarOf(node), victim.name)).trust;
const keyOnDisk = (node: LocalNode): string | undefined => {
  const { pins } = JSON.parse(readFileSync(join(sidecarOf(node).stateFolder, "pins.json"), "utf8")) as {
    pins: { node: string; publicKey: string }[];
  };
  return pins.find((pin) => pin.node === victim.name)?.publicKey;
};
const honestKey = (): string => (JSON.parse(honestPin) as { publicKey: string }).publicKey;

beforeAll(async () => {
  builtProject();
  cluster = await startTestCluster({
    sidecarArgs: () => ["--measure-interval=2s", "--publish-interval-min=6s", "--validity-min=30s"],
  });
  [reader, other, victim] = cluster.nodes as [LocalNode, LocalNode, LocalNode];
  await eventually(async () => {
    for (const node of cluster.nodes) expect(await trustAt(node)).toBe("pinned");
  }, SEEN_WITHIN);
  honestPin = await kvText(reader.consul, KEY);
}, 240_000);
afterAll(() => stopTestCluster(cluster), 60_000);

test("pinned keys: each sidecar stores those that it has read on its own disk", async () => {
  await eventually(
    () => expect([keyOnDisk(reader), keyOnDisk(other)]).toEqual([honestKey(), honestKey()]),
    SEEN_WITHIN,
  );
});

describe("pinned key rewritten in KV", () => {
  beforeAll(() =>
    putByHand(
      other.consul,
      KEY,
      formatPin({ node: victim.name, datacenter: "dc1", publicKey: OTHER_KEY, origin: "cluster" }),
    ),
  );

  test("readers that saw the old key keep it, and show pin-conflict and no beacon", async () => {
    for (const node of [reader, other]) {
      await eventually(async () => expect(await trustAt(node)).toBe("pin-conflict"), SEEN_WITHIN);
      expect(await listedNode(sidecarOf(node), victim.name)).not.toHaveProperty("beacon");
      expect(keyOnDisk(node)).toBe(honestKey());
    }
    // Gauges are updated at each tick.
    await eventually(async () =>
      expect(await metric(sidecarOf(reader), "hypercore_ibrl_nodes", { trust: "pin-conflict" })).toBe(1),
    );
  }, 90_000);

  test("cluster metrics --strict exits with 3, with and without --consul", async () => {
    for (const source of [[], ["--consul"]]) {
      const { code, stderr } = await runStrictListing(...source);
      expect({ code, stderr }).toEqual({
        code: 3,
        stderr: expect.stringMatching(/warning: node-3: pin-conflict.*--strict: verification failed for node-3\n$/s),
      });
    }
  });

  test("a restarted sidecar trusts the key on its disk over the one in KV", async () => {
    await sidecarOf(reader).restart();
    await eventually(async () => expect(await trustAt(reader)).toBe("pin-conflict"), SEEN_WITHIN);
    expect(keyOnDisk(reader)).toBe(honestKey());
    expect((await listedNode(sidecarOf(reader), other.name)).trust).toBe("pinned"); // Other nodes are unaffected.
  }, 120_000);

  test("a beacon signed with the new key is rejected, even from the victim's own agent", async () => {
    await sidecarOf(victim).stop();
    const sealed = signRecord(
      BEACON,
      beacon({ node: victim.name, issuedAtMs: Date.now(), epoch: 1_000_000 }),
      OTHER_IDENTITY,
    );
    const opened = verifyRecord(BEACON, sealed, context({ nowMs: Date.now(), node: victim.name }));
    if (!opened.ok) throw new Error(opened.detail);
    await registerByHand(victim.consul, { Meta: serviceMeta(opened.verified) });
    for (const node of [reader, other]) {
      await eventually(async () => {
        expect(
          await metric(sidecarOf(node), "hypercore_ibrl_records_rejected_total", {
            reason: "pin-conflict",
            carrier: "meta",
          }),
        ).toBeGreaterThan(0);
        expect(await trustAt(node)).toBe("pin-conflict");
      }, SEEN_WITHIN);
      expect(await listedNode(sidecarOf(node), victim.name)).not.toHaveProperty("beacon");
    }
    await deregisterByHand(victim.consul);
  }, 120_000);
});

test("pinned key restored in KV: the node is trusted again with its original key", async () => {
  await putByHand(other.consul, KEY, honestPin);
  await sidecarOf(victim).start();
  await sidecarOf(victim).waitReady();
  for (const node of [reader, other]) {
    await eventually(
      async () => expect(await listedNode(sidecarOf(node), victim.name)).toMatchObject({ trust: "pinned", beacon: {} }),
      SEEN_WITHIN,
    );
  }
  expect((await instances(reader.consul)).map(({ Node }) => Node.Node).sort()).toEqual(["node-1", "node-2", "node-3"]);
  expect((await runStrictListing()).code).toBe(0);
}, 120_000);

test("pinned keys: a sidecar logs an error at its start if KV has another key for its node", async () => {
  await putByHand(
    other.consul,
    KEY,
    formatPin({ node: victim.name, datacenter: "dc1", publicKey: OTHER_KEY, origin: "cluster" }),
  );
  await sidecarOf(victim).restart();
  await eventually(() => {
    const line = sidecarOf(victim)
      .tail(200)
      .split("\n")
      .find((text) => text.includes("the other nodes expect its previous key"));
    expect(JSON.parse(line ?? "{}")).toMatchObject({ level: "error", key: KEY, pinned: OTHER_KEY });
  }, SEEN_WITHIN);
  await putByHand(other.consul, KEY, honestPin);
}, 120_000);
