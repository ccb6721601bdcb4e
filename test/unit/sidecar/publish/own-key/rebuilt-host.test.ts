/** A name whose key is gone: an operator says once which key it has now, and nothing else frees it. */
import { pinKey } from "../../../../../src/beacon/records/consul-documents.js";
import { ALLOW_LIST, AllowListStore, allowListDocument } from "../../../../../src/beacon/trust/allow-list.js";
import { signRecord, verifyStatement } from "../../../../../src/beacon/records/envelope.js";
import { formatPin, type Pin, PinStore } from "../../../../../src/beacon/trust/pins.js";
import { Registry } from "../../../../../src/beacon/trust/registry.js";
import { TrustPolicy } from "../../../../../src/beacon/trust/trust-policy.js";
import { OwnProblems } from "../../../../../src/sidecar/self/own-problems.js";
import { OwnPin } from "../../../../../src/sidecar/publish/own-key/own-pin.js";
import { KvStore } from "../../../../harness/kv-store.js";
import { identity, NOW_MS, verifiedBeacon } from "../../../../harness/records.js";
import { keyHex, rotation } from "../../../../harness/rotations.js";

const OPERATOR = 200;
const place = { node: "n1", datacenter: "dc1" };
const { signal } = new AbortController();
const pin = (seed: number, node = "n1"): Pin => ({ ...place, node, publicKey: keyHex(seed), origin: "cluster" });

/** A sidecar in the default mode that knows n1 by key 1 and n2 by key 5. */
function reader(operators = [keyHex(OPERATOR)]) {
  const written: (readonly Pin[])[] = [];
  const pins = new PinStore([pin(1), pin(5, "n2")], (all) => written.push(all));
  const lists = new AllowListStore(new Set(operators));
  const trust = new TrustPolicy("first-use", pins, lists, () => NOW_MS);
  const registry = new Registry(trust);
  const allow = (seed: number, serial = 1, by = OPERATOR) => {
    const nodes = [{ node: "n1", publicKey: keyHex(seed) }];
    const list = { datacenter: "dc1", serial, issuedAtMs: NOW_MS, nodes };
    const opened = verifyStatement(ALLOW_LIST, signRecord(ALLOW_LIST, list, identity(by)));
    if (opened.ok) lists.offer(Buffer.from(allowListDocument(opened.signed)), "dc1");
    trust.correctPins();
  };
  const admits = (seed: number, node = "n1", epoch = 12) =>
    registry.admit(verifiedBeacon({ node, epoch }, identity(seed)), "meta", 0);
  return { written, pins, trust, registry, allow, admits };
}

test("one entry is enough for it, and changes nothing for the hosts that are not on the list", () => {
  const { written, allow, admits } = reader();
  expect(admits(2)).toMatchObject({ ok: false, reason: "pin-conflict" });
  allow(2);
  expect([admits(2).ok, admits(5, "n2").ok]).toEqual([true, true]);
  expect(admits(1)).toMatchObject({ reason: "pin-conflict" });
  expect(admits(6, "n2")).toMatchObject({ reason: "pin-conflict" });
  expect(written.at(-1)).toEqual([pin(2), pin(5, "n2")]);
});

test("an entry that another key signed frees no name", () => {
  const { written, allow, admits } = reader();
  allow(2, 1, 7);
  expect(admits(2)).toMatchObject({ reason: "pin-conflict" });
  expect(written).toEqual([]);
});

test("its later rotations are followed from the new key, and an older entry does not bring that key back", () => {
  const { pins, allow, admits } = reader();
  allow(2);
  pins.follow([rotation(2, 3, 13)]);
  allow(2, 2);
  expect(admits(3, "n1", 13).ok).toBe(true);
  expect(admits(2, "n1", 14)).toMatchObject({ reason: "superseded-key" });
});

test.each([
  [[keyHex(OPERATOR)], `\`hypercore trust allow n1=${keyHex(2)}\``],
  [[], `\`sudo hypercore trust pin n1 ${keyHex(2)} --replace\` on each host`],
])("until then, what is said of it ends with the command that accepts its key", (operators, command) => {
  expect(reader(operators).admits(2)).toMatchObject({
    detail: expect.stringMatching(new RegExp(`${command.replaceAll(/[$`]/g, ".")}$`)) as string,
  });
});

describe("its own pin in KV", () => {
  const own = (trust: TrustPolicy, kv: KvStore, problems = new OwnProblems()) =>
    new OwnPin({ consul: kv, self: { key: keyHex(2), rotations: [], problems, isOwnKey: () => false }, trust });
  const stored = (kv: KvStore) => Buffer.from(kv.entries.get(pinKey("dc1", "n1"))?.value ?? "").toString();

  test("is replaced when an operator names its key, not before", async () => {
    const [{ trust, allow }, kv, problems] = [reader(), new KvStore(), new OwnProblems()];
    await kv.kvPut(pinKey("dc1", "n1"), formatPin(pin(1)));
    const ownPin = own(trust, kv, problems);
    expect(await ownPin.publish(place, signal)).toBeUndefined();
    expect(problems.list()).toMatchObject([
      { detail: expect.stringContaining(`trust allow n1=${keyHex(2)}`) as string },
    ]);
    expect(stored(kv)).toBe(formatPin(pin(1)));
    allow(2);
    expect(await ownPin.publish(place, signal)).toEqual(pin(2));
    expect([stored(kv), problems.list()]).toEqual([formatPin(pin(2)), []]);
  });

  test.each([true, false])("in a job, is waited for if this is the machine that wrote it: %s", async (isSame) => {
    const [{ trust, allow }, kv, problems] = [reader(), new KvStore(), new OwnProblems()];
    await kv.kvPut(pinKey("dc1", "n1"), formatPin(pin(1)));
    const awaited: (string | undefined)[] = [];
    const ownPin = new OwnPin({
      consul: kv,
      self: { key: keyHex(2), rotations: [], problems, isOwnKey: () => false },
      trust,
      recoverKey: async () => {},
      job: { awaitKey: (key) => awaited.push(key), isUnchangedSince: async () => isSame },
    });
    const node = { ...place, nodeId: "", address: "" };
    expect(await ownPin.recover(node, false, signal)).toBe(isSame);
    expect(problems.list()).toMatchObject([
      { detail: expect.stringMatching(/^(?!.*Stop).*identity adopt`/) as string },
    ]);
    // Its agent may join anew meanwhile.
    expect(await ownPin.recover(node, true, signal)).toBe(true);
    allow(2);
    expect(await ownPin.recover(node, true, signal)).toBe(false);
    await ownPin.publish(place, signal);
    expect([awaited, problems.list()]).toEqual([[keyHex(1), keyHex(1), undefined], []]);
  });

  test("is written again if it is gone, and costs no write while it is there", async () => {
    const [{ trust }, kv] = [reader(), new KvStore()];
    const ownPin = own(trust, kv);
    await ownPin.publish(place, signal);
    for (let i = 0; i < 3; i += 1) expect(await ownPin.publish(place, signal)).toBeUndefined();
    expect(kv.writes).toHaveLength(1);
    await kv.kvDelete(pinKey("dc1", "n1"));
    expect(await ownPin.publish(place, signal)).toEqual(pin(2));
  });
});
