import {
  NODES_PREFIX,
  pinKey,
  stateDocument,
  stateKey,
  acknowledgementKey,
} from "../../../../src/beacon/records/consul-documents.js";
import type { NodeState } from "../../../../src/beacon/records/record.js";
import { digestKey, digestPrefix, parseDigests, faultyPeersKey } from "../../../../src/beacon/records/record-digest.js";
import { formatPin, PinStore } from "../../../../src/beacon/trust/pins.js";
import { ConsulError, type Member } from "../../../../src/agents/consul/api.js";
import { DigestWriter } from "../../../../src/sidecar/publish/state-writer.js";
import { syncNodePin } from "../../../../src/sidecar/watch/catalog.js";
import { PeerRecords } from "../../../../src/sidecar/watch/peer-records.js";
import { RotationReader } from "../../../../src/sidecar/watch/trust/rotation-reader.js";
import { StateStore } from "../../../../src/sidecar/watch/records/state-store.js";
import { KvStore } from "../../../harness/kv-store.js";
import { identity, NOW_MS, placedWorkloads, verifiedState } from "../../../harness/records.js";
import { manualClock } from "../../../harness/manual-clock.js";
import { clusterPin } from "../../../harness/pins.js";
import { keyHex } from "../../../harness/rotations.js";

const probe = { address: "192.0.2.1", port: 8862, publicKey: "11".repeat(32) };
const signal = new AbortController().signal;

function cluster() {
  const store = new KvStore();
  const members = new Map<string, Member["status"]>();
  const addresses = new Map<string, string>();
  const clock = manualClock(NOW_MS);
  const pins = new PinStore([]);
  const reads: string[] = [];
  const consul = {
    kvKeys: (prefix: string, options = {}) => store.kvKeys(prefix, options),
    kvGet: store.kvGet.bind(store),
    nodeEntry: store.nodeEntry.bind(store),
    kvList: (prefix: string, options = {}) => (reads.push(prefix), store.kvList(prefix, options)),
  };
  const rotations = new RotationReader();
  const states = new StateStore(consul, clock);
  const records = new PeerRecords({
    consul: {
      kvKeys: consul.kvKeys,
      members: async () =>
        [...members].map(([name, status]) => ({ name, address: addresses.get(name) ?? "192.0.2.1", status })),
    },
    clock,
    self: { nodeRef: { node: "n0", datacenter: "dc1" } },
    states,
    trust: pins,
    syncPin: async (of) => {
      await syncNodePin(consul, of, { pins, rotations });
    },
  });
  /** Publishes a node's records as its sidecar would, with the key of this seed. */
  const write = async (node: string, seed: number, more: Partial<NodeState> = {}): Promise<void> => {
    members.set(node, members.get(node) ?? "alive");
    const state = verifiedState(
      { node, probe, sequence: store.writes.length + 1, issuedAtMs: clock.nowMs(), ...more },
      identity(seed),
    );
    await store.kvPut(pinKey("dc1", node), formatPin(clusterPin(node, seed)), { cas: "0" });
    await store.kvPut(stateKey(node), stateDocument(state));
    await store.kvTxn(await new DigestWriter(store).planUpdate(state));
  };
  /** Advances the clock, polls once, and returns the nodes whose records were read. */
  const poll = async ({ afterMs = 60_000, linked = [] as string[], unresponsive = [] as string[] } = {}): Promise<
    string[]
  > => {
    clock.ms += afterMs;
    reads.length = 0;
    await records.list(signal);
    await records.read(
      [...(records.nodes?.keys() ?? [])],
      { linked: (node) => linked.includes(node), unresponsive: (node) => unresponsive.includes(node) },
      signal,
    );
    return reads
      .filter((prefix) => prefix.startsWith(NODES_PREFIX))
      .map((prefix) => prefix.slice(NODES_PREFIX.length, -1))
      .sort();
  };
  const trusted = () =>
    records
      .records()
      .map(({ record: { node } }) => node)
      .sort();
  return { store, members, addresses, pins, states, clock, records, write, poll, trusted };
}

describe("PeerRecords", () => {
  test("reads a record once, and again only if its key, probe address, sampling seeds or zone change", async () => {
    const { write, poll, trusted } = cluster();
    await write("n1", 1);
    await write("n2", 2);
    expect(await poll()).toEqual(["n1", "n2"]);
    expect(trusted()).toEqual(["n1", "n2"]);
    await write("n1", 1, { coordinate: { vectorNs: [1], adjustmentNs: 0, heightNs: 0, errorRatio: 1 } });
    expect(await poll()).toEqual([]);
    await write("n1", 1, { probe: { ...probe, port: 9 } });
    expect(await poll()).toEqual(["n1"]);
    await write("n2", 2, { draws: ["00112233445566ff"] });
    expect(await poll()).toEqual(["n2"]);
    await write("n2", 2, { draws: ["00112233445566ff"], zone: "eu/west 1" });
    expect(await poll()).toEqual(["n2"]);
  });

  test("reads every record again after forget()", async () => {
    const { write, poll, records } = cluster();
    await write("n1", 1);
    await poll();
    expect(records.has("n1")).toBe(true);
    records.forget();
    expect([records.has("n1"), await poll()]).toEqual([false, ["n1"]]);
  });

  test("shows a peer whose digest has no state as unverified", async () => {
    const { write, poll, store, records } = cluster();
    await write("n1", 1);
    await store.kvDelete(stateKey("n1"));
    await poll();
    expect([records.trust(), records.records()]).toEqual([["unverified"], []]);
  });

  test("finds the live peers whose digests report a fault on their link to this node", async () => {
    const { write, poll, store, members, records } = cluster();
    for (const [i, peer] of ["n0", "n9", "n0"].entries()) {
      const node = `n${String(i + 1)}`;
      await write(node, i + 1);
      const links = [{ peer, faults: [{ what: "new-flows", sinceMs: 1 }] }];
      await store.kvPut(faultyPeersKey({ node, links } as unknown as NodeState) ?? "", "");
    }
    members.set("n3", "failed");
    await poll();
    expect(records.faultReporters()).toEqual(["n1"]);
  });

  test("rereads unchanged peers on request, and returns only states that are trusted and still in KV", async () => {
    const { write, poll, store, records } = cluster();
    for (const seed of [1, 2, 3]) await write(`n${String(seed)}`, seed);
    await poll();
    await write("n1", 1, { zone: "west" });
    await store.kvDelete(stateKey("n2"));
    await write("n3", 7); // The pin still has key 3.
    await write("n4", 4); // This node has never been read.
    await write("n0", 9);
    await store.kvPut(acknowledgementKey("n0"), "2027-01-05");
    const reread = await records.reread(["n1", "n1", "n2", "n3", "n4"], signal);
    expect(reread.records.map(({ record }) => [record.node, record.zone])).toEqual([["n1", "west"]]);
    expect(reread.knownUntilMs).toBe(Date.UTC(2027, 0, 5));
  });
});

describe("StateStore shared by PeerRecords and listings", () => {
  test("gives each caller what the other has read", async () => {
    const { write, poll, states, records } = cluster();
    await write("n1", 1);
    await poll();
    expect(states.get("n1")).toMatchObject({ ok: true, verified: records.records()[0] });
    await write("n1", 1, { zone: "west" });
    await states.read("dc1");
    expect(records.records().map(({ record }) => record.zone)).toEqual(["west"]);
  });

  test.each<[string, string | undefined, (made: ReturnType<typeof cluster>) => unknown]>([
    ["has expired", "expired", ({ clock }) => (clock.ms += 3_600_000)],
    ["was overwritten", "malformed-envelope", ({ store }) => store.kvPut(stateKey("n1"), "{}")],
    ["is gone", undefined, ({ store }) => store.kvDelete(stateKey("n1"))],
  ])("hides a peer whose record %s from listings, but keeps it for probing", async (_, reason, happen) => {
    const made = cluster();
    await made.write("n1", 1);
    await made.poll();
    await happen(made);
    await made.states.read("dc1");
    expect(made.states.get("n1")).toEqual(reason && expect.objectContaining({ ok: false, reason }));
    expect(made.trusted()).toEqual(["n1"]);
  });

  test("keeps probing a peer after a listing reads a state with another key, until its digest changes", async () => {
    const { write, poll, store, states, records, trusted } = cluster();
    await write("n1", 1);
    await poll();
    const forged = verifiedState({ node: "n1", probe: { ...probe, port: 9 } }, identity(2));
    await store.kvPut(stateKey("n1"), stateDocument(forged));
    await states.read("dc1");
    expect(states.get("n1")).toMatchObject({ ok: true, verified: { key: { hex: keyHex(2) } } });
    expect(records.records().map(({ key, record }) => [key.hex, record.probe])).toEqual([[keyHex(1), probe]]);
    await write("n1", 2);
    expect(await poll()).toEqual(["n1"]);
    expect([trusted(), records.trust()]).toEqual([[], ["pin-conflict"]]);
  });

  test("forgets a record that left KV once it has expired", async () => {
    const { write, states, store, clock } = cluster();
    await write("n1", 1);
    await states.read("dc1");
    await store.kvDelete(stateKey("n1"));
    clock.ms += 3_600_000;
    await states.read("dc1");
    expect(states.lastGood("n1")).toBeUndefined();
  });
});

describe("PeerRecords", () => {
  test("rereads on a change of host ports only for a linked node", async () => {
    const { write, poll } = cluster();
    await write("n1", 1);
    await poll();
    await write("n1", 1, {
      workloads: placedWorkloads(1).map((each) => ({ ...each, endpoints: [{ address: "192.0.2.1", port: 80 }] })),
    });
    expect(await poll()).toEqual([]);
    expect(await poll({ linked: ["n1"] })).toEqual(["n1"]);
    expect(await poll({ linked: ["n1"] })).toEqual([]);
  });

  test("rereads an unresponsive node with backoff, and drops it when its record expires", async () => {
    const { write, poll, trusted, records } = cluster();
    await write("n1", 1);
    await poll();
    const times: number[] = [];
    for (let second = 0; second < 600; second += 10)
      if ((await poll({ afterMs: 10_000, unresponsive: ["n1"] })).length > 0) times.push(second);
    expect(times.length).toBeLessThan(12); // There were 60 polls.
    expect(trusted()).toEqual([]);
    await poll({ afterMs: 900_000 });
    await write("n1", 1, { epoch: 99 });
    await poll({ afterMs: 900_000 - 1 });
    expect(trusted()).toEqual([]);
    await write("n1", 1, { epoch: 100 });
    records.retry(); // The node has sent a probe.
    await poll({ afterMs: 0 });
    expect(trusted()).toEqual(["n1"]);
  });

  test("resets the backoff of a node that comes back or changes its address", async () => {
    const { write, poll, members, addresses } = cluster();
    await write("n1", 1);
    const later = () => poll({ afterMs: 10_000, unresponsive: ["n1"] });
    const halfAnHour = async () => {
      for (let i = 0; i < 200; i += 1) await later();
    };
    members.set("n1", "failed");
    await halfAnHour();
    expect(await later()).toEqual([]);
    members.set("n1", "alive");
    expect([await later(), await later(), await later()]).toEqual([["n1"], ["n1"], ["n1"]]);
    await halfAnHour();
    expect(await later()).toEqual([]);
    addresses.set("n1", "192.0.2.7");
    expect(await later()).toEqual(["n1"]);
  });

  test("does not use a record that conflicts with the pin, and counts the conflict", async () => {
    const { write, poll, trusted, records } = cluster();
    await write("n1", 1);
    await poll();
    await write("n1", 7);
    expect(await poll()).toEqual(["n1"]);
    expect([trusted(), records.trust()]).toEqual([[], ["pin-conflict"]]);
  });

  test("stops trusting a node at the next read after its pin was deleted", async () => {
    const { store, write, poll, trusted } = cluster();
    await write("n1", 1);
    await poll();
    await store.kvDelete(pinKey("dc1", "n1"));
    await poll({ unresponsive: ["n1"] });
    expect(trusted()).toEqual([]);
  });

  test("soon rereads a node that has no pin yet", async () => {
    const { store, write, poll, trusted } = cluster();
    await write("n1", 1);
    await store.kvDelete(pinKey("dc1", "n1"));
    await poll();
    expect(trusted()).toEqual([]);
    await write("n1", 1);
    await poll({ afterMs: 1_100 });
    expect(trusted()).toEqual(["n1"]);
  });

  test("omits a node that left the gossip pool, and lists a failed one as not alive", async () => {
    const { members, write, poll, records } = cluster();
    for (const [i, node] of ["n1", "n2", "n3"].entries()) await write(node, i + 1);
    members.delete("n1");
    members.set("n2", "failed");
    await poll();
    expect([...(records.nodes?.keys() ?? [])]).toEqual(["n2", "n3"]);
    expect(["n2", "n3", "unknown"].map((node) => records.isAlive(node))).toEqual([false, true, true]);
  });

  test("lets a list from a server without a leader add a node, but not remove one", async () => {
    const { store, write, poll, trusted } = cluster();
    await write("n1", 1);
    await poll();
    await write("n2", 2);
    const partial = await store.kvKeys(digestPrefix("n2"));
    store.kvKeys = async () => ({ ...partial, knownLeader: false });
    await poll();
    expect(trusted()).toEqual(["n1", "n2"]);
    store.kvKeys = async () => partial;
    await poll();
    expect(trusted()).toEqual(["n2"]);
  });

  test("keeps the peers if a restarted agent rejoins the gossip pool during the request for the list", async () => {
    const { store, members, write, poll, trusted } = cluster();
    await write("n1", 1);
    await poll();
    const keys = await store.kvKeys(NODES_PREFIX);
    members.clear();
    members.set("n0", "alive");
    store.kvKeys = async () => {
      members.set("n1", "alive");
      return keys;
    };
    await poll();
    expect(trusted()).toEqual(["n1"]);
  });

  test("still finds and reads the other nodes if one floods its prefix with keys", async () => {
    const { store, write, poll, trusted } = cluster();
    for (const [i, node] of ["n1", "n2"].entries()) await write(node, i + 1);
    for (let i = 0; i < 1_000; i += 1) await store.kvPut(`${digestPrefix("n1")}${"x".repeat(100)}${String(i)}`, "");
    await poll();
    expect(trusted()).toEqual(["n1", "n2"]);
  });

  test("finds the nodes even if the token may not read the members", async () => {
    const { store, write } = cluster();
    await write("n1", 1);
    const refused = () => Promise.reject(new ConsulError("permission", "agent.members", "lacks node:read"));
    const records = new PeerRecords({
      consul: { kvKeys: store.kvKeys.bind(store), members: refused },
      clock: manualClock(),
      self: { nodeRef: undefined },
      states: undefined as never,
      trust: undefined as never,
      syncPin: async () => {},
    });
    await records.list(signal);
    expect([...(records.nodes?.keys() ?? [])]).toEqual(["n1"]);
  });
});

describe("parseDigests and DigestWriter", () => {
  test("parses a digest key and ignores other keys", () => {
    const state = verifiedState({ node: "n1", probe, draws: ["0011223344556677", "8899aabbccddeeff"] });
    const digests = parseDigests([
      digestKey(state),
      `${digestPrefix("n2")}junk`,
      stateKey("n3"),
      `${NODES_PREFIX}n4/workloads/`,
    ]);
    expect([...digests]).toEqual([
      [
        "n1",
        {
          keyId: state.beaconId,
          contact: expect.stringMatching(/^[0-9a-f]{16}$/),
          ports: expect.any(String),
          draws: ["0011223344556677", "8899aabbccddeeff"],
        },
      ],
    ]);
    expect(digestKey(state).length - NODES_PREFIX.length).toBeLessThan(100);
  });

  test("writes a changed or missing digest key, and deletes outdated ones", async () => {
    const store = new KvStore();
    const digests = new DigestWriter(store);
    await store.kvPut(`${digestPrefix("n1")}of-an-earlier-process`, "");
    const state = verifiedState({ node: "n1", probe });
    const write = async () => {
      const due = await digests.planUpdate(state);
      if (due.length > 0) await store.kvTxn(due);
    };
    for (let i = 0; i < 3; i += 1) await write();
    expect([...store.entries.keys()]).toEqual([digestKey(state)]);
    expect(store.writes).toHaveLength(2);
    await store.kvDelete(digestKey(state));
    await write();
    expect([...store.entries.keys()]).toEqual([digestKey(state)]);
    await digests.remove("n1");
    expect(store.entries.size).toBe(0);
  });
});
