/** Tests key rotation on a real cluster. Every peer must follow without a moment in which it distrusts the node. */
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { pinKey, rotationsPrefix } from "../../src/beacon/records/consul-documents.js";
import { BEACON, verifyRecord, signRecord } from "../../src/beacon/records/envelope.js";
import { rotationDocument } from "../../src/beacon/records/rotation.js";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { readCluster } from "../../src/cli/sources/consul-reader.js";
import { connectConsul } from "../../src/agents/consul/connect.js";
import { consulSettingsFrom } from "../../src/agents/consul/settings.js";
import { readIdentity } from "../../src/sidecar/disk/identity.js";
import { prepareNextKey } from "../../src/sidecar/disk/rotation-files.js";
import { builtProject, runCli } from "../harness/built-cli.js";
import { eventually, startTestCluster, stopTestCluster } from "../harness/cluster.js";
import { listedNode, metric, sidecarOf } from "../harness/observe.js";
import { beacon, context, identity } from "../harness/records.js";
import { rotation } from "../harness/rotations.js";
import { fireByHand, kvText, putByHand } from "../harness/tampering.js";

const WITHIN = { timeoutMs: 60_000 };
let cluster: LocalCluster;
let reader: LocalNode;
let other: LocalNode;
let node: LocalNode;

interface Shown {
  publicKey: string;
  beaconId: string;
  epoch: number;
  pins: { node: string; formerKeys: string[] }[];
  prepared: { beaconId: string } | null;
}

const stateDir = (): string => sidecarOf(node).stateFolder;
async function identityOf(command: "show" | "export" | "rotate"): Promise<Shown> {
  const { code, stdout, stderr } = await runCli(["identity", command, "--json", `--state-dir=${stateDir()}`], {});
  if (code !== 0) throw new Error(`${stdout}${stderr}`);
  return JSON.parse(stdout) as Shown;
}
const keyAt = async (at: LocalNode): Promise<{ trust: string; key: string | undefined }> => {
  const { trust, sealed_beacon: sealed = "" } = await listedNode(sidecarOf(at), node.name);
  const opened = verifyRecord(BEACON, Buffer.from(sealed, "base64"), context({ nowMs: Date.now(), node: node.name }));
  return { trust, key: opened.ok ? opened.verified.key.hex : undefined };
};
const pinOnDisk = (at: LocalNode) => {
  const { pins } = JSON.parse(readFileSync(join(sidecarOf(at).stateFolder, "pins.json"), "utf8")) as {
    pins: { node: string; publicKey: string; formerKeys?: string[] }[];
  };
  return pins.find((pin) => pin.node === node.name);
};

beforeAll(async () => {
  builtProject();
  cluster = await startTestCluster({
    sidecarArgs: () => ["--measure-interval=1s", "--publish-interval-min=6s", "--validity-min=30s"],
  });
  [reader, other, node] = cluster.nodes as [LocalNode, LocalNode, LocalNode];
  await eventually(async () => {
    for (const at of cluster.nodes) expect(await keyAt(at)).toMatchObject({ trust: "pinned" });
  }, WITHIN);
}, 240_000);
afterAll(() => stopTestCluster(cluster), 60_000);

test("identity show and export: print the public key that peers see, and nothing private", async () => {
  const { key } = await keyAt(reader);
  const shown = await identityOf("show");
  expect(shown).toMatchObject({
    publicKey: key,
    beaconId: key?.slice(0, 16),
    pins: [{ node: "node-3" }],
    prepared: null,
  });
  expect(shown.epoch).toBeGreaterThan(0);
  const exported = await identityOf("export");
  expect(exported.publicKey).toBe(key);
  const pem = (await runCli(["identity", "export", `--state-dir=${stateDir()}`], {})).stdout;
  expect(pem).toMatch(/^-----BEGIN PUBLIC KEY-----\n.*\n-----END PUBLIC KEY-----\n$/);
  expect(JSON.stringify([shown, exported])).not.toContain("PRIVATE");
  const nowhere = await runCli(["identity", "show", "--json", `--state-dir=${join(stateDir(), "no-such")}`], {});
  expect({ code: nowhere.code, error: JSON.parse(nowhere.stdout) as object }).toMatchObject({
    code: 1,
    error: { error: { code: "no-identity" } },
  });
}, 60_000);

test("identity rotate: every peer follows without a gap, in memory and on disk, and rejects the old key", async () => {
  const old = await identityOf("show");
  const oldKey = readIdentity(stateDir());
  const consul = connectConsul(consulSettingsFrom(cluster.environment()));
  let isOver = false;
  /** This loop collects the trust states that new readers see during the rotation. */
  const trustAtNewReaders = (async () => {
    const said = new Set<string>();
    while (!isOver) said.add((await readCluster(consul)).find(({ name }) => name === node.name)?.trust ?? "not listed");
    consul.close();
    return [...said];
  })();
  const next = await identityOf("rotate");
  expect(next.publicKey).not.toBe(old.publicKey);
  try {
    for (const at of [reader, other, node]) {
      await eventually(
        async () => {
          const { trust, key } = await keyAt(at);
          if (trust !== "pinned" || key === undefined) throw new GapError(`${at.name} shows ${trust}`);
          expect(key).toBe(next.publicKey);
        },
        { ...WITHIN, everyMs: 50 },
      );
      await eventually(
        () => expect(pinOnDisk(at)).toMatchObject({ publicKey: next.publicKey, formerKeys: [old.publicKey] }),
        WITHIN,
      );
      await eventually(
        async () => expect(await listedNode(sidecarOf(at), node.name)).toHaveProperty("sealed_state"),
        WITHIN,
      );
    }
  } finally {
    isOver = true;
  }
  expect(gaps).toEqual([]);
  expect(await trustAtNewReaders).toEqual(["pinned"]);
  expect(await metric(sidecarOf(reader), "hypercore_ibrl_rotations_followed_total")).toBe(1);
  await eventually(
    async () => expect(await kvText(reader.consul, pinKey("dc1", node.name))).toContain(next.publicKey),
    WITHIN,
  );
  expect(existsSync(join(stateDir(), "identity.next.pem"))).toBe(false);
  const after = await identityOf("show");
  expect(after).toMatchObject({
    publicKey: next.publicKey,
    prepared: null,
    pins: [{ node: "node-3", formerKeys: [old.publicKey] }],
  });
  expect(after.epoch).toBeGreaterThan(old.epoch);
  const { code } = await runCli(["cluster", "metrics", "--strict", "--consul"], cluster.environment());
  expect(code).toBe(0);

  // A beacon signed with the old key is rejected, although its signature is valid and its epoch is the highest.
  if (oldKey === null) throw new Error("no key");
  const stolen = signRecord(
    BEACON,
    beacon({ node: node.name, issuedAtMs: Date.now(), epoch: after.epoch + 1_000 }),
    oldKey,
  );
  await fireByHand(other.consul, stolen);
  await eventually(
    async () =>
      expect(
        await metric(sidecarOf(reader), "hypercore_ibrl_records_rejected_total", { reason: "superseded-key" }),
      ).toBeGreaterThan(0),
    WITHIN,
  );
  expect(await keyAt(reader)).toEqual({ trust: "pinned", key: next.publicKey });
}, 240_000);

test("identity rotate: a reader that was stopped follows the whole chain of keys, including one activated by a restart", async () => {
  await sidecarOf(other).stop();
  const chain = [(await identityOf("show")).publicKey];
  for (let i = 0; i < 2; i += 1) {
    const { publicKey } = await identityOf("rotate");
    chain.push(publicKey);
    await eventually(async () => expect(await keyAt(reader)).toEqual({ trust: "pinned", key: publicKey }), WITHIN);
  }
  prepareNextKey(stateDir()); // The sidecar switches to this key at its next start.
  await sidecarOf(node).restart();
  await eventually(async () => expect((await identityOf("show")).publicKey).not.toBe(chain.at(-1)), WITHIN);
  const { publicKey } = await identityOf("show");
  await sidecarOf(other).start();
  await sidecarOf(other).waitReady();
  for (const at of [reader, other])
    await eventually(async () => expect(await keyAt(at)).toEqual({ trust: "pinned", key: publicKey }), WITHIN);
  await eventually(() => expect(pinOnDisk(other)?.formerKeys).toEqual([expect.any(String), ...chain]), WITHIN);
}, 240_000);

test("key rotation: forged rotation records in KV do not change the pinned key", async () => {
  const before = await keyAt(reader);
  const forged = rotation(61, 62, 1_000_000, node.name);
  await putByHand(
    other.consul,
    `${rotationsPrefix("dc1")}${node.name}/1-forged`,
    JSON.stringify(rotationDocument(forged)),
  );
  await putByHand(other.consul, `${rotationsPrefix("dc1")}${node.name}/2-forged`, "{}");
  await fireByHand(
    other.consul,
    signRecord(BEACON, beacon({ node: node.name, issuedAtMs: Date.now(), epoch: 1_000_000 }), identity(62)),
  );
  await eventually(
    async () =>
      expect(
        await metric(sidecarOf(reader), "hypercore_ibrl_records_rejected_total", {
          reason: "pin-conflict",
          carrier: "event",
        }),
      ).toBeGreaterThan(0),
    WITHIN,
  );
  expect(await keyAt(reader)).toEqual(before);
}, 120_000);

/** The gaps are recorded here because `eventually` swallows the error and retries. */
const gaps: string[] = [];
class GapError extends Error {
  constructor(message: string) {
    super(message);
    gaps.push(message);
  }
}
