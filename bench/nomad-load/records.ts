/** Publishes the signed records of an imitated client's sidecar. Zones are 8 ms apart, and no link loses a packet. */
import * as documents from "../../src/beacon/records/consul-documents.js";
import { digestKey } from "../../src/beacon/records/record-digest.js";
import { formatPin } from "../../src/beacon/trust/pins.js";
import { exchange, keyOf, recordOf } from "../../test/harness/links.js";
import { identity, verifiedBeacon, verifiedState } from "../../test/harness/records.js";
import { proofReference } from "../../test/harness/workload-parts.js";
import type { ImitatedClient } from "./client.js";
import type { ServerApi } from "./servers.js";

/** A node probes the nodes that come this many places after it. */
const PEER_STEPS = [1, 2, 3, 5, 6, 10, 15, 19];
const PROBES = 224;
const EXCHANGES = recordOf(
  Array.from({ length: PROBES }, (_, i) => exchange(i)),
  PROBES,
);

export async function pinKey(consul: ServerApi, { name, number }: ImitatedClient): Promise<void> {
  const pin = formatPin({ node: name, datacenter: "dc1", publicKey: keyOf(number), origin: "cluster" });
  await consul.call("txn", [kvSet([documents.pinKey("dc1", name), pin])]);
}

/** `ring` has all clients that publish. */
export async function publishRecords(consul: ServerApi, client: ImitatedClient, ring: readonly ImitatedClient[]) {
  const { id, name, number, zone, address } = client;
  const issuedAtMs = Date.now();
  const header = { node: name, issuedAtMs, sequence: Math.floor(issuedAtMs / 1_000), validityMs: 3_600_000 };
  const workloads = [...client.running.values()]
    .map((workload) => ({ proof: proofReference({ issuedAtMs }), ...workload }))
    .sort((a, b) => (a.id < b.id ? -1 : 1));
  const links = linksOf(client, ring, issuedAtMs);
  const state = verifiedState(
    { ...header, nodeId: id, nomadNodeId: id, address, zone, workloads, links },
    identity(number),
  );
  await consul.call("txn", [
    { KV: { Verb: "delete-tree", Key: `${documents.NODES_PREFIX}${name}/` } },
    kvSet([documents.stateKey(name), documents.stateDocument(state)]),
    kvSet([digestKey(state), ""]),
    ...[...documents.batchDocuments(state)].map(kvSet),
  ]);
  const quality = { latency: { us: 8_000, source: "measured" }, jitterUs: 40, lossRatio: 0, queueDepth: 0 } as const;
  const priceMicroUsdPerGb = 10_000 * (1 + (number % 3));
  const beacon = verifiedBeacon({ ...header, ...quality, priceMicroUsdPerGb }, identity(number));
  const ID = documents.SERVICE_NAME;
  const service = { ID, Service: ID, Tags: documents.serviceTags(beacon.record), Meta: documents.serviceMeta(beacon) };
  await client.registerService(service, `service:${ID}`);
}

function linksOf(client: ImitatedClient, ring: readonly ImitatedClient[], endMs: number) {
  const place = ring.indexOf(client);
  // In a small ring, a longer step would lead to the same peer twice.
  const steps = PEER_STEPS.filter((step) => step < ring.length / 2);
  return steps
    .flatMap((step) => [step, -step])
    .map((step) => {
      const peer = ring.at((place + step) % ring.length) as ImitatedClient;
      const us = peer.zone === client.zone ? 300 : 8_000;
      const asSender = {
        sent: 304,
        received: 304,
        outgoing: EXCHANGES,
        faults: [],
        rtt: { minUs: us - 50, p50Us: us, p95Us: us + 50, p99Us: us + 90 },
        jitterUs: 40,
        pdv: { p95Us: 100, p99Us: 140 },
      };
      return {
        peer: peer.name,
        peerKey: keyOf(peer.number),
        startMs: endMs - 300_000,
        endMs,
        duplicates: 0,
        reordered: 0,
        longestBurst: 0,
        ...(step > 0 ? asSender : { sent: 0, received: 0, incoming: EXCHANGES }),
      };
    });
}

function kvSet([Key, value]: readonly [string, string]) {
  return { KV: { Verb: "set", Key, Value: Buffer.from(value).toString("base64") } };
}
