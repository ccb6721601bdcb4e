/** Tests Consul agents and sidecars that stop, are killed, restart or lose their data. */
import { mkdirSync, renameSync, rmdirSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { BEACON, verifyRecord } from "../../src/beacon/records/envelope.js";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { eventually, startTestCluster, stopTestCluster } from "../harness/cluster.js";
import { instances, listedNode, metric, sidecarCheck, sidecarOf } from "../harness/observe.js";

const TICK_MS = 2_000;
const TTL_MS = 3 * TICK_MS;
let cluster: LocalCluster;
let server: LocalNode;
let client: LocalNode;

beforeAll(async () => {
  cluster = await startTestCluster({
    nodes: 2,
    sidecarArgs: () => ["--measure-interval=2s", "--publish-interval-min=6s", "--validity-min=30s"],
  });
  [server, client] = cluster.nodes as [LocalNode, LocalNode];
  await waitUntilPassing();
}, 120_000);
afterAll(() => stopTestCluster(cluster), 60_000);

const waitUntilPassing = (timeoutMs = 30_000) =>
  eventually(async () => expect(await sidecarCheck(server.consul, client.name)).toBe("passing"), { timeoutMs });

/**
 * Waits until the client's agent has the service, the catalog has one passing entry for it, and the peer trusts its
 * record.
 */
async function waitUntilHealthy(timeoutMs: number): Promise<void> {
  await eventually(
    async () => {
      // The catalog may still show what a wiped agent had, so the agent itself is asked first.
      expect(await client.consul.getJson<object>("/v1/agent/services")).toHaveProperty("ibrl-beacon");
      const entries = (await instances(server.consul)).filter(({ Node }) => Node.Node === client.name);
      expect(entries.map(({ Service }) => Service.ID)).toEqual(["ibrl-beacon"]);
      expect(entries[0]?.Checks.map(({ Status }) => Status)).toEqual(expect.arrayContaining(["passing", "passing"]));
      expect(await listedNode(sidecarOf(server), client.name)).toMatchObject({
        trust: "pinned",
        alive: true,
        beacon: {},
      });
    },
    { timeoutMs },
  );
}

const recordOf = async (name: string) => {
  const { sealed_beacon: sealed = "" } = await listedNode(sidecarOf(server), name);
  const opened = verifyRecord(BEACON, Buffer.from(sealed, "base64"), {
    nowMs: Date.now(),
    skewMs: 10_000,
    datacenter: "dc1",
    node: name,
  });
  if (!opened.ok) throw new Error(opened.detail);
  return opened.verified;
};

test("agent restart with its data: the service passes within 15 s, with the same ID and no duplicate", async () => {
  await client.consul.restart();
  await waitUntilHealthy(15_000);
}, 120_000);

test("agent restart without its data: the service is registered again and passes within 15 s", async () => {
  const before = (await instances(server.consul)).find(({ Node }) => Node.Node === client.name)?.Node.ID;
  await client.consul.restart({ wipe: true });
  const deadlineMs = Date.now() + 15_000;
  await waitUntilHealthy(15_000);
  // The old entry can look healthy too, until the catalog and then the sidecar's snapshot have the new one.
  await eventually(
    async () => {
      const after = (await instances(server.consul)).find(({ Node }) => Node.Node === client.name)?.Node.ID;
      expect(after).not.toBe(before);
      expect((await listedNode(sidecarOf(server), client.name)).node.id).toBe(after);
    },
    { timeoutMs: Math.max(1, deadlineMs - Date.now()) },
  );
}, 120_000);

test("deregistered service: is registered again within two intervals", async () => {
  const response = await client.consul.request("/v1/agent/service/deregister/ibrl-beacon", { method: "PUT" });
  expect(response.status).toBe(200);
  await waitUntilHealthy(2 * TICK_MS + 2_000);
}, 60_000);

test("deleted node record: is rewritten within two intervals, and an unwritable epoch file is not counted as a KV failure", async () => {
  const failures = () => metric(sidecarOf(client), "hypercore_ibrl_plane_write_failures_total", { target: "kv" });
  const before = await failures();
  const epochFile = join(sidecarOf(client).stateFolder, "epoch.json");
  renameSync(epochFile, `${epochFile}.kept`);
  mkdirSync(epochFile); // A directory in the file's place makes every write fail.
  try {
    const key = `/v1/kv/ibrl/v1/nodes/${client.name}/state`;
    await client.consul.request(key, { method: "DELETE" });
    await eventually(() => client.consul.getJson(key), { timeoutMs: 2 * 6_600 + 2_000 });
    expect(await failures()).toBe(before);
  } finally {
    rmdirSync(epochFile);
    renameSync(`${epochFile}.kept`, epochFile);
  }
}, 60_000);

test("SIGKILL: the check is critical within TTL + 1 s, and the restarted sidecar is trusted with the same key and a higher epoch", async () => {
  const before = await recordOf(client.name);
  sidecarOf(client).kill("SIGKILL");
  await eventually(async () => expect(await sidecarCheck(server.consul, client.name)).toBe("critical"), {
    timeoutMs: TTL_MS + 1_000,
    everyMs: 50,
  });
  await eventually(
    async () =>
      expect(await listedNode(sidecarOf(server), client.name)).toMatchObject({
        alive: true,
        fault: "sidecar-down",
        values_are_last: true,
      }),
    { timeoutMs: 5_000 },
  );
  await sidecarOf(client).restart();
  await waitUntilHealthy(15_000);
  // The check can pass before the new record is written.
  const after = await eventually(
    async () => {
      const found = await recordOf(client.name);
      expect(found.record.epoch).toBe(before.record.epoch + 1);
      return found;
    },
    { timeoutMs: 15_000 },
  );
  expect(after.key.hex).toBe(before.key.hex);
  expect(await metric(sidecarOf(server), "hypercore_ibrl_records_rejected_total", { reason: "pin-conflict" })).toBe(0);
}, 60_000);

test("SIGTERM: the sidecar deregisters, exits with 0 within 10 s, and registers again at its next start", async () => {
  const exit = await sidecarOf(client).stop(10_000);
  expect(exit).toMatchObject({ code: 0, signal: null });
  expect((await instances(server.consul)).map(({ Node }) => Node.Node)).toEqual([server.name]);
  expect((await server.consul.request(`/v1/kv/ibrl/v1/nodes/${client.name}/state`)).status).toBe(404);
  expect((await server.consul.request(`/v1/kv/ibrl/v1/pins/dc1/${client.name}`)).status).toBe(200);
  await sidecarOf(client).start();
  await sidecarOf(client).waitReady();
  await waitUntilHealthy(15_000);
}, 60_000);

test("second SIGTERM: the sidecar exits at once, although the agent does not respond to its deregistration", async () => {
  const stops = () => sidecarOf(client).tail(Infinity).split("stopping").length;
  const before = stops(); // The log already has this line from the previous run.
  client.consul.pause();
  try {
    sidecarOf(client).kill("SIGTERM");
    // Two signals that are pending together are delivered as one.
    await eventually(() => stops() > before, { timeoutMs: 5_000, everyMs: 20 });
    sidecarOf(client).kill("SIGTERM");
    // The deregistration alone would time out after 4 s.
    expect(await Promise.race([sidecarOf(client).exited, sleep(3_000)])).toMatchObject({ code: 143 });
  } finally {
    client.consul.resume();
  }
}, 60_000);
