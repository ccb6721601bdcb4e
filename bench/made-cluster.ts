/**
 * Registers many synthetic nodes in the catalog and KV of one real Consul agent. Each has its own key, but no sidecar.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { connectConsul } from "../src/agents/consul/connect.js";
import { consulSettingsFrom } from "../src/agents/consul/settings.js";
import { forEachConcurrently } from "../src/base/for-each-concurrently.js";
import { pinKey, serviceMeta, SERVICE_NAME, stateDocument, stateKey } from "../src/beacon/records/consul-documents.js";
import { formatPin } from "../src/beacon/trust/pins.js";
import type { LocalCluster } from "../src/dev/local-cluster.js";
import { computeCadence, TYPICAL_BEACON_BYTES } from "../src/sidecar/self/cadence.js";
import { keyOf } from "../test/harness/links.js";
import { identity, verifiedBeacon, verifiedState } from "../test/harness/records.js";
import { linksIn } from "./linked-nodes.js";

const WRITE_CONCURRENCY = 50;

export async function makeNodes(cluster: LocalCluster, count: number, hasLinks: boolean, signal: AbortSignal) {
  const consul = connectConsul(consulSettingsFrom(cluster.environment()));
  const address = cluster.nodes[0]?.consul.httpAddr.replace("http://", "");
  const linksOf = linksIn(count);
  /** Writes a node's state and then its beacon, in the same order as a sidecar. */
  const write = async (number: number): Promise<void> => {
    const [node, by, issuedAtMs] = [`node-${String(number)}`, identity(number), Date.now()];
    const header = { node, issuedAtMs, sequence: Math.floor(issuedAtMs / 1_000), validityMs: 3_600_000 };
    const state = verifiedState({ ...header, ...(hasLinks && { links: linksOf(number, issuedAtMs) }) }, by);
    await consul.kvPut(stateKey(node), stateDocument(state), { signal });
    const answer = await fetch(`http://${address}/v1/catalog/register`, {
      method: "PUT",
      body: JSON.stringify({
        Node: node,
        Address: "192.0.2.1",
        Service: { ID: SERVICE_NAME, Service: SERVICE_NAME, Meta: serviceMeta(verifiedBeacon(header, by)) },
        Check: { CheckID: `service:${SERVICE_NAME}`, Name: "made", ServiceID: SERVICE_NAME, Status: "passing" },
      }),
    });
    if (!answer.ok) throw new Error(await answer.text());
  };
  // The real agent is node-1, so that number is skipped. Its sidecar's key differs from the one in these links.
  const numbers = Array.from({ length: count }, (_, i) => i + 1).slice(1);
  await forEachConcurrently(numbers, WRITE_CONCURRENCY, async (number) => {
    const pin = { node: `node-${String(number)}`, datacenter: "dc1", publicKey: keyOf(number) };
    await consul.kvPut(pinKey("dc1", pin.node), formatPin({ ...pin, origin: "cluster" }), { signal });
    await write(number);
  });
  return {
    consul,
    /** Rewrites the nodes' records at the rate of real nodes whose values do not change. */
    async keepWriting(seconds: number): Promise<void> {
      const everyMs = computeCadence(count, TYPICAL_BEACON_BYTES).publishIntervalMs / count;
      const beganMs = performance.now();
      for (let i = 0; performance.now() - beganMs < seconds * 1_000; i += 1) {
        await sleep(Math.max(0, beganMs + i * everyMs - performance.now()), undefined, { signal });
        await write(numbers[i % numbers.length] ?? 0);
      }
    },
  };
}
