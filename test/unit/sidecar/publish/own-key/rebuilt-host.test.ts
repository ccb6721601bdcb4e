/** If a node has lost its key, only an operator's approval may give its name to a new key. */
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
import { NO_TERMS } from "../../../../harness/pins.js";
import { ConsulError } from "../../../../../src/agents/consul/api.js";

const OPERATOR = 200;
const place = { node: "n1", datacenter: "dc1" };
const { signal } = new AbortController();
const pin = (seed: number, node = "n1"): Pin => ({ ...place, node, publicKey: keyHex(seed), origin: "cluster" });

/** Creates a reader in the default trust mode that has pinned key 1 for n1 and key 5 for n2. */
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

describe("TrustPolicy with a reinstalled node", () => {
  test("accepts the new key by one allow-list entry, and leaves unlisted nodes as they were", () => {
    const { written, allow, admits } = reader();
    expect(admits(2)).toMatchObject({ ok: false, reason: "pin-conflict" });
    allow(2);
    expect([admits(2).ok, admits(5, "n2").ok]).toEqual([true, true]);
    expect(admits(1)).toMatchObject({ reason: "pin-conflict" });
    expect(admits(6, "n2")).toMatchObject({ reason: "pin-conflict" });
    expect(written.at(-1)).toEqual([pin(2), pin(5, "n2")]);
  });

  test("ignores an entry that is not signed by an operator", () => {
    const { written, allow, admits } = reader();
    allow(2, 1, 7);
    expect(admits(2)).toMatchObject({ reason: "pin-conflict" });
    expect(written).toEqual([]);
  });

  test("follows rotations from the new key, and an older entry does not restore that key", () => {
    const { pins, allow, admits } = reader();
    allow(2);
    pins.applyRotations([rotation(2, 3, 13)]);
    allow(2, 2);
    expect(admits(3, "n1", 13).ok).toBe(true);
    expect(admits(2, "n1", 14)).toMatchObject({ reason: "superseded-key" });
  });

  test.each([
    [[keyHex(OPERATOR)], `\`hypercore trust allow n1=${keyHex(2)}\``],
    [[], `\`sudo hypercore trust pin n1 ${keyHex(2)} --replace\` on each node`],
  ])("rejects the new key until it is approved, and names the command that approves it", (operators, command) => {
    expect(reader(operators).admits(2)).toMatchObject({
      detail: expect.stringMatching(new RegExp(`${command.replaceAll(/[$`]/g, ".")}$`)) as string,
    });
  });

  test.each([
    [[keyHex(OPERATOR)], `\`hypercore trust allow n1=${keyHex(2)}\``],
    [
      [],
      `\`nomad alloc exec ALLOC /local/hypercore trust pin n1 ${keyHex(2)} --replace\` for each sidecar, starting with the one on n1`,
    ],
  ])("in a Nomad job, names a command that needs no login to a node", (operators, advice) => {
    const { pins, trust } = reader(operators);
    const inJob = new TrustPolicy("first-use", pins, trust.lists, () => NOW_MS, "nomad-task");
    expect(inJob.howToAccept("n1", keyHex(2))).toBe(advice);
  });

  test("on a workstation that was given no operator key, names the operator's command first", () => {
    const { pins, trust } = reader([]);
    const command = new TrustPolicy("first-use", pins, trust.lists, () => NOW_MS, "command");
    expect(command.howToAccept("n1", keyHex(2))).toMatch(
      /^`hypercore trust allow n1=\w{64}`, or if the sidecars know no operator key, `sudo hypercore trust pin n1 /,
    );
  });
});

describe("OwnPin", () => {
  const own = (trust: TrustPolicy, kv: KvStore, problems = new OwnProblems()) =>
    new OwnPin({
      terms: NO_TERMS,
      consul: kv,
      self: { key: keyHex(2), rotations: [], problems, isOwnKey: () => false },
      trust,
    });
  const stored = (kv: KvStore) => Buffer.from(kv.entries.get(pinKey("dc1", "n1"))?.value ?? "").toString();

  test("replaces the pin only after an operator has approved the node's key", async () => {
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

  test.each([true, false])(
    "in a Nomad job, waits for the former key only if the machine is unchanged: %s",
    async (isSame) => {
      const [{ trust, allow }, kv, problems] = [reader(), new KvStore(), new OwnProblems()];
      await kv.kvPut(pinKey("dc1", "n1"), formatPin(pin(1)));
      const awaited: (string | undefined)[] = [];
      const ownPin = new OwnPin({
        terms: NO_TERMS,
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
      // The wait continues even if the agent rejoins the cluster.
      expect(await ownPin.recover(node, true, signal)).toBe(true);
      allow(2);
      expect(await ownPin.recover(node, true, signal)).toBe(false);
      await ownPin.publish(place, signal);
      expect([awaited, problems.list()]).toEqual([[keyHex(1), keyHex(1), undefined], []]);
    },
  );

  test("restores a deleted pin, and writes nothing while it exists", async () => {
    const [{ trust }, kv] = [reader(), new KvStore()];
    const ownPin = own(trust, kv);
    await ownPin.publish(place, signal);
    for (let i = 0; i < 3; i += 1) expect(await ownPin.publish(place, signal)).toBeUndefined();
    expect(kv.writes).toHaveLength(1);
    await kv.kvDelete(pinKey("dc1", "n1"));
    expect(await ownPin.publish(place, signal)).toEqual(pin(2));
  });

  describe("recover", () => {
    const node = { ...place, nodeId: "", address: "" };
    function recovering(kv: KvStore, { isKeyFound = false } = {}) {
      const [requested, problems] = [new Array<string>(), new OwnProblems()];
      const ownPin = new OwnPin({
        terms: NO_TERMS,
        consul: kv,
        self: { key: keyHex(2), rotations: [], problems, isOwnKey: (key) => isKeyFound && requested.includes(key) },
        trust: reader().trust,
        recoverKey: async (key) => void requested.push(key),
        job: { awaitKey: () => {}, isUnchangedSince: async () => true },
      });
      return async () => ({ waits: await ownPin.recover(node, false, signal), requested, problems: problems.list() });
    }

    test("does not wait if the pinned key is found on this host", async () => {
      const kv = new KvStore();
      await kv.kvPut(pinKey("dc1", "n1"), formatPin(pin(1)));
      expect(await recovering(kv, { isKeyFound: true })()).toEqual({
        waits: false,
        requested: [keyHex(1)],
        problems: [],
      });
    });

    test("looks for no key if the pin is missing, invalid or forbidden, and rejects in an outage", async () => {
      const kv = new KvStore();
      const [recover, nothing] = [recovering(kv), { waits: false, requested: [], problems: [] }];
      expect(await recover()).toEqual(nothing);
      await kv.kvPut(pinKey("dc1", "n1"), "rubbish");
      expect(await recover()).toEqual(nothing);
      kv.kvGet = () => Promise.reject(new ConsulError("permission", "kv.get", "denied"));
      expect(await recover()).toEqual(nothing);
      kv.kvGet = () => Promise.reject(new ConsulError("no-leader", "kv.get", "no leader"));
      await expect(recover()).rejects.toThrow("no leader");
    });
  });

  test("does not overwrite a pin that another sidecar writes between its read and its write", async () => {
    const kv = new KvStore();
    const kvGet = kv.kvGet.bind(kv);
    kv.kvGet = async (key) => {
      const missing = await kvGet(key);
      await kv.kvPut(key, formatPin(pin(1)));
      return missing;
    };
    expect(await own(reader().trust, kv).publish(place, signal)).toBeUndefined();
    expect(stored(kv)).toBe(formatPin(pin(1)));
  });
});
