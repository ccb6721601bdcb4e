/**
 * Restarts Consul's leader on a slow host. While that server replays its Raft log, its stale reads show the time at
 * which no sidecar ran. The sidecars have the default timings.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { NODES_PREFIX } from "../../src/beacon/records/consul-documents.js";
import { DIGEST_SUBPREFIX } from "../../src/beacon/records/record-digest.js";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { eventually, startTestCluster, stopTestCluster } from "../harness/cluster.js";
import { metric, sidecarOf } from "../harness/observe.js";
import { leaderOf } from "../harness/soak/servers.js";

const SERVERS = 3;
const WRITERS = 8;
/** All writes together stay below the 16,384 after which Consul takes a snapshot. */
const WRITES_EACH = 1_200;
const PAUSE_MS = 700;
/** The pauses cover two of the intervals of 15 s at which a sidecar lists its peers. */
const PAUSES = 45;
let cluster: LocalCluster;

afterAll(() => stopTestCluster(cluster), 60_000);

const ofEach = (name: string, labels = {}) =>
  Promise.all(cluster.nodes.map((node) => metric(sidecarOf(node), `hypercore_ibrl_${name}`, labels)));
const refusedProbes = () => ofEach("reflector_dropped_total", { reason: "unknown-peer" });

async function fillRaftLog({ consul }: LocalNode): Promise<void> {
  const operations = Array.from({ length: 64 }, (_, i) => ({ KV: { Verb: "set", Key: `app/${i}`, Value: "AAAA" } }));
  const request = { method: "PUT", body: JSON.stringify(operations) };
  const write = async () => {
    for (let i = 0; i < WRITES_EACH; i += 1) await (await consul.request("/v1/txn", request)).text();
  };
  await Promise.all(Array.from({ length: WRITERS }, write));
}

async function listsNoSidecar({ consul }: LocalNode): Promise<boolean> {
  const response = await consul.request(`/v1/kv/${NODES_PREFIX}?keys&stale`);
  return !(await response.text()).includes(DIGEST_SUBPREFIX) && response.status !== 500;
}

test("a Consul server that replays its Raft log makes no sidecar forget its peers", async () => {
  cluster = await startTestCluster({ nodes: 4, servers: SERVERS });
  for (const node of cluster.nodes) await sidecarOf(node).stop();
  const leader = await leaderOf(cluster.nodes.slice(0, SERVERS), "consul");
  await fillRaftLog(leader);
  for (const node of cluster.nodes) await sidecarOf(node).restart();
  await eventually(async () => expect(await ofEach("probe_peers_answering")).toEqual([3, 3, 3, 3]), {
    timeoutMs: 90_000,
  });

  leader.consul.kill("SIGKILL");
  await sleep(8_000);
  const before = await refusedProbes();
  await leader.consul.start();
  await eventually(() => listsNoSidecar(leader), { timeoutMs: 60_000, everyMs: 50 });
  let oldLists = 0;
  for (let i = 0; i < PAUSES; i += 1) {
    leader.consul.pause();
    await sleep(PAUSE_MS);
    leader.consul.resume();
    if (await listsNoSidecar(leader)) oldLists += 1;
  }

  expect(oldLists).toBeGreaterThan(PAUSES / 2);
  expect(await refusedProbes()).toEqual(before);
  expect(await ofEach("probe_peers_answering")).toEqual([3, 3, 3, 3]);
}, 600_000);
