/** Tests the readers of KV after a year in which an autoscaler made 500 new node names a day. */
import { ConsulError, type ServiceInstance } from "../../../../src/agents/consul/api.js";
import {
  NODES_PREFIX,
  pinKey,
  pinsPrefix,
  stateDocument,
  stateKey,
} from "../../../../src/beacon/records/consul-documents.js";
import { digestKey } from "../../../../src/beacon/records/record-digest.js";
import { formatPin, PinStore } from "../../../../src/beacon/trust/pins.js";
import { PeerRecords } from "../../../../src/sidecar/watch/peer-records.js";
import { StateStore } from "../../../../src/sidecar/watch/records/state-store.js";
import { PinRefresher } from "../../../../src/sidecar/watch/trust/pin-refresher.js";
import { RotationReader } from "../../../../src/sidecar/watch/trust/rotation-reader.js";
import { KvStore } from "../../../harness/kv-store.js";
import { manualClock } from "../../../harness/manual-clock.js";
import { identity, NOW_MS, verifiedState } from "../../../harness/records.js";
import { keyHex } from "../../../harness/rotations.js";
import { clusterPin } from "../../../harness/pins.js";

const signal = new AbortController().signal;

/** The departed nodes are only counted, because no reader may receive their keys. */
class AgedKv extends KvStore {
  departed = 365 * 500;
  refusedLists = 0;
  requests: string[] = [];

  override async kvGet(key: string) {
    this.requests.push(key);
    return super.kvGet(key);
  }

  override async kvList(prefix: string, options: { maxAnswerBytes?: number } = {}) {
    this.#limit(prefix, 300, options);
    return super.kvList(prefix, options);
  }

  override async kvKeys(prefix: string, options: { maxAnswerBytes?: number } = {}) {
    this.requests.push(prefix);
    this.#limit(prefix, 30, options);
    return super.kvKeys(prefix, options);
  }

  #limit(prefix: string, bytesPerNode: number, { maxAnswerBytes = Infinity }): void {
    if (![NODES_PREFIX, pinsPrefix("dc1")].includes(prefix) || this.departed === 0) return;
    expect(maxAnswerBytes).toBeLessThan((this.departed * bytesPerNode) / 50);
    this.refusedLists += 1;
    throw new ConsulError("too-large", "kv.list", "too large");
  }
}

async function cluster() {
  const consul = new AgedKv();
  const clock = manualClock(NOW_MS);
  const live = new Set<string>();
  const join = async (node: string, seed: number): Promise<void> => {
    const state = verifiedState({ node }, identity(seed));
    await consul.kvPut(pinKey("dc1", node), formatPin(clusterPin(node, seed)));
    await consul.kvPut(stateKey(node), stateDocument(state));
    await consul.kvPut(digestKey(state), "");
    live.add(node);
  };
  for (let seed = 1; seed <= 12; seed += 1) await join(`n${seed}`, seed);
  const pins = new PinStore([]);
  const refresher = new PinRefresher({
    consul,
    clock,
    pins,
    rotations: new RotationReader(),
    observer: { pinsRead: (error) => expect(error).toBeUndefined(), followed: () => {} },
    self: { cadence: { publishIntervalMs: 100_000 } },
  });
  const refresh = (afterMs: number, ...joined: string[]) => {
    clock.ms += afterMs;
    consul.requests = [];
    return refresher.refresh(
      "dc1",
      [...live].map((node) => ({ node }) as ServiceInstance),
      new Set(joined),
      signal,
    );
  };
  const trustOf = (node: string, seed: number) =>
    pins.trustOf({ record: { node, datacenter: "dc1" }, key: { hex: keyHex(seed) } }).trust;
  return { consul, clock, live, pins, join, refresh, trustOf };
}

describe("PinRefresher", () => {
  test("reads one pin for a new node, and still notices a deleted pin", async () => {
    const { consul, join, refresh, trustOf } = await cluster();
    await refresh(0);
    expect(trustOf("n7", 7)).toBe("pinned");
    await join("new", 13);
    await refresh(1_000, "new");
    expect([trustOf("new", 13), consul.requests]).toEqual(["pinned", [pinKey("dc1", "new")]]);
    await consul.kvDelete(pinKey("dc1", "n7"));
    await refresh(100_000);
    expect([trustOf("n7", 7), trustOf("n8", 8), consul.refusedLists]).toEqual(["pin-conflict", "pinned", 1]);
  });

  test("returns to one request after the pins were pruned", async () => {
    const { consul, refresh } = await cluster();
    await refresh(0);
    consul.departed = 0;
    await refresh(6 * 3_600_000);
    expect(consul.requests).toEqual([]);
  });

  describe.each([0, 182_500])("with %d departed nodes", (departed) => {
    test.each([
      ["its own key", "pinned", 3],
      ["another key", "pin-conflict", 20],
    ])("a name that was pruned from KV and returns with %s is %s", async (_, trust, seed) => {
      const { consul, live, pins, join, refresh, trustOf } = await cluster();
      consul.departed = departed;
      await refresh(0);
      live.delete("n3");
      await consul.kvDelete(pinKey("dc1", "n3"));
      await refresh(100_000);
      await join("n3", seed);
      await refresh(1_000, "n3");
      expect(trustOf("n3", seed)).toBe(trust);
      expect(pins.all().find(({ node }) => node === "n3")?.publicKey).toBe(keyHex(3));
    });
  });
});

test("StateStore reads the living nodes, and asks for the whole list once", async () => {
  const { consul, clock, live } = await cluster();
  const states = new StateStore(consul, clock);
  for (let i = 0; i < 3; i += 1) await states.read("dc1", { only: live });
  expect([[...live].filter((node) => states.get(node)?.ok).length, consul.refusedLists]).toEqual([12, 1]);
});

test("PeerRecords finds a new node with one request, drops a stopped sidecar, and warns once", async () => {
  const { consul, clock, live, pins, join } = await cluster();
  let warnings = 0;
  const records = new PeerRecords({
    consul: Object.assign(consul, {
      members: async () => [...live].map((name) => ({ name, address: "192.0.2.1", status: "alive" as const })),
    }),
    clock,
    self: { nodeRef: { node: "n1", datacenter: "dc1" } },
    states: new StateStore(consul, clock),
    trust: pins,
    syncPin: async () => {},
    onCrowded: () => (warnings += 1),
  });
  await records.list(signal);
  await join("new", 13);
  consul.requests = [];
  await records.list(signal);
  expect([new Set(records.nodes?.keys()), consul.requests.length]).toEqual([live, 1]);
  await consul.kvDelete(digestKey(verifiedState({ node: "n2" }, identity(2))));
  clock.ms += 15_000;
  await records.list(signal);
  expect([records.nodes?.has("n2"), records.nodes?.size, warnings]).toEqual([false, 12, 1]);
});
