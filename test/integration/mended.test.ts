/**
 * Tests that a sidecar repairs within a minute what somebody changes or deletes in Consul or on disk, and logs what it
 * cannot repair.
 */
import { chmodSync, existsSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { pinKey, stateKey } from "../../src/beacon/records/consul-documents.js";
import { digestPrefix } from "../../src/beacon/records/record-digest.js";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { IDENTITY_FILE } from "../../src/sidecar/disk/identity.js";
import { PIN_FILE } from "../../src/sidecar/disk/pin-file.js";
import { eventually, startTestCluster, stopTestCluster } from "../harness/cluster.js";
import { instances, sidecarOf } from "../harness/observe.js";
import { deleteByHand, deregisterByHand, kvText, putByHand, registerByHand } from "../harness/tampering.js";

/** The timeout covers two reconciliations on a busy machine. */
const WITHIN = { timeoutMs: 150_000, everyMs: 1_000 };
const [PIN, STATE] = [pinKey("dc1", "node-1"), stateKey("node-1")];
let cluster: LocalCluster;
let node: LocalNode;

const file = (name: string): string => join(sidecarOf(node).stateFolder, name);
const content = (name: string): string => (existsSync(file(name)) ? readFileSync(file(name), "utf8") : "");
const stored = async (): Promise<Map<string, string>> => {
  const response = await node.consul.request("/v1/kv/ibrl/?recurse");
  const entries = response.ok ? ((await response.json()) as { Key: string; Value: string | null }[]) : [];
  return new Map(entries.map(({ Key, Value }) => [Key, Buffer.from(Value ?? "", "base64").toString()]));
};
/** Returns the issue time of the node record in KV. */
const issuedAt = async (): Promise<string> =>
  (JSON.parse(await kvText(node.consul, STATE)) as { state: { issuedAt: string } }).state.issuedAt;
const expectService = async (): Promise<void> =>
  expect(await instances(node.consul)).toMatchObject([
    { Service: { Meta: { "ibrl-beacon": expect.any(String) as string } }, Checks: expect.any(Array) as unknown[] },
  ]);

beforeAll(async () => {
  cluster = await startTestCluster({ nodes: 1 });
  node = cluster.nodes[0] as LocalNode;
  await eventually(async () => expect([...(await stored()).keys()]).toEqual(expect.arrayContaining([PIN, STATE])));
}, 240_000);
afterAll(() => stopTestCluster(cluster), 60_000);

test("reconciliation: restores deleted keys, records, files and services, and overwrites a restored backup", async () => {
  const [backup, identity, pins] = [await stored(), content(IDENTITY_FILE), content(PIN_FILE)];
  expect([identity, pins]).not.toContain("");
  await deleteByHand(node.consul, "ibrl/?recurse");
  await deregisterByHand(node.consul);
  rmSync(sidecarOf(node).stateFolder, { recursive: true });
  await eventually(async () => {
    const now = await stored();
    expect([now.get(PIN), content(IDENTITY_FILE), content(PIN_FILE)]).toEqual([backup.get(PIN), identity, pins]);
    expect([...now.keys()].filter((key) => key === STATE || key.startsWith(digestPrefix("node-1")))).toHaveLength(2);
    await expectService();
  }, WITHIN);

  const repairedAt = await issuedAt();
  for (const [key, value] of backup) await putByHand(node.consul, key, value);
  await registerByHand(node.consul, { Meta: {}, Tags: [] });
  await eventually(async () => {
    expect((await issuedAt()) >= repairedAt).toBe(true);
    await expectService();
  }, WITHIN);
}, 400_000);

test("reconciliation: logs the chmod command if other users can read the key file", async () => {
  chmodSync(file(IDENTITY_FILE), 0o644);
  const log = () => readFileSync(sidecarOf(node).logFile, "utf8");
  await eventually(() => expect(log()).toContain(`chmod 600 ${file(IDENTITY_FILE)}`), WITHIN);
}, 200_000);
