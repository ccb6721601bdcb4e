import * as fc from "fast-check";
import {
  ALLOW_LIST,
  type AllowList,
  AllowListStore,
  allowListDocument,
} from "../../../../src/beacon/trust/allow-list.js";
import { BEACON, verifyStatement, signRecord } from "../../../../src/beacon/records/envelope.js";
import { beacon, identity, NOW_MS } from "../../../harness/records.js";
import { flipped } from "../../../harness/tampering.js";

const operator = identity(200);
const hex = (key: Uint8Array) => Buffer.from(key).toString("hex");
const keyOf = (seed: number) => hex(identity(seed).publicKey);

const list = (overrides: Partial<AllowList> = {}): AllowList => ({
  datacenter: "dc1",
  serial: 3,
  issuedAtMs: NOW_MS,
  nodes: [
    { node: "n1", publicKey: keyOf(1) },
    { node: "n2", publicKey: keyOf(2) },
  ],
  ...overrides,
});
function document(overrides: Partial<AllowList> = {}, by = operator): Buffer {
  const opened = verifyStatement(ALLOW_LIST, signRecord(ALLOW_LIST, list(overrides), by));
  if (!opened.ok) throw new Error(opened.detail);
  return Buffer.from(allowListDocument(opened.signed));
}
const newStore = (...operators: Uint8Array[]) =>
  new AllowListStore(new Set((operators.length === 0 ? [operator.publicKey] : operators).map(hex)));

describe("AllowListStore", () => {
  test("accepts an operator's list and returns the key of each listed node", () => {
    const lists = newStore();
    expect(lists.offer(document({ expiresAtMs: NOW_MS + 1 }), "dc1")).toMatchObject({ ok: true, taken: true });
    expect(lists.current?.record).toEqual(list({ expiresAtMs: NOW_MS + 1 }));
    expect([lists.keyOf("n1"), lists.keyOf("n3")]).toEqual([keyOf(1), undefined]);
  });

  test("accepts a higher serial, rejects a lower one, and ignores the same list", () => {
    const lists = newStore();
    lists.offer(document({ serial: 5, nodes: [] }), "dc1");
    expect(lists.offer(document({ serial: 4 }), "dc1")).toMatchObject({ ok: false, reason: "superseded" });
    expect(lists.keyOf("n1")).toBeUndefined(); // Serial 5 removed the node, and the replay does not bring it back.
    expect(lists.offer(document({ serial: 5, nodes: [] }), "dc1")).toMatchObject({ ok: true, taken: false });
    expect(lists.offer(document({ serial: 6 }), "dc1")).toMatchObject({ ok: true, taken: true });
  });

  test("keeps the first of two lists with the same serial", () => {
    const lists = newStore();
    lists.offer(document({ nodes: [] }), "dc1");
    expect(lists.offer(document(), "dc1")).toMatchObject({ ok: false, reason: "equivocation" });
    expect(lists.current?.record.nodes).toEqual([]);
  });

  test("rejects a list by another key or for another datacenter", () => {
    const lists = newStore();
    expect(lists.offer(document({}, identity(201)), "dc1")).toMatchObject({ ok: false, reason: "wrong-operator" });
    expect(lists.offer(document({ datacenter: "dc2" }), "dc1")).toMatchObject({ ok: false, reason: "wrong-node" });
    expect(lists.current).toBeUndefined();
  });

  test("compares serials across all operators", () => {
    const lists = newStore(operator.publicKey, identity(201).publicKey);
    lists.offer(document({ serial: 9 }, identity(201)), "dc1");
    expect(lists.offer(document({ serial: 8 }), "dc1")).toMatchObject({ reason: "superseded" });
  });

  test("rejects another type of record, even from an operator", () => {
    const sealed = signRecord(BEACON, beacon(), operator);
    const offered = Buffer.from(JSON.stringify({ v: 1, list: {}, sealed: Buffer.from(sealed).toString("base64") }));
    expect(newStore().offer(offered, "dc1")).toMatchObject({ reason: "wrong-purpose" });
  });

  test("rejects a list whose readable copy was changed", () => {
    const changed = document().toString().replace('"n1"', '"n9"');
    expect(newStore().offer(Buffer.from(changed), "dc1")).toMatchObject({ reason: "readable-mismatch" });
  });

  test("rejects a list with any changed byte", () => {
    const { sealed, list: readable } = JSON.parse(document().toString()) as { sealed: string; list: unknown };
    const bytes = Buffer.from(sealed, "base64");
    for (let at = 0; at < bytes.length; at += 1) {
      const offered = Buffer.from(
        JSON.stringify({ v: 1, list: readable, sealed: Buffer.from(flipped(bytes, at)).toString("base64") }),
      );
      expect(newStore().offer(offered, "dc1")).toMatchObject({ ok: false });
    }
  });

  test("rejects arbitrary bytes without throwing", async () => {
    const lists = newStore();
    await fc.assert(
      fc.property(
        fc.oneof(
          fc.uint8Array({ maxLength: 400 }),
          fc.json().map((text) => Buffer.from(text)),
        ),
        (bytes) => !lists.offer(bytes, "dc1").ok,
      ),
    );
  });
});

describe("ALLOW_LIST codec", () => {
  test.each<[string, Partial<AllowList>]>([
    ["serial 0", { serial: 0 }],
    [
      "names out of order",
      {
        nodes: [
          { node: "n2", publicKey: keyOf(2) },
          { node: "n1", publicKey: keyOf(1) },
        ],
      },
    ],
    [
      "a name twice",
      {
        nodes: [
          { node: "n1", publicKey: keyOf(1) },
          { node: "n1", publicKey: keyOf(2) },
        ],
      },
    ],
    [
      "one key for two nodes",
      {
        nodes: [
          { node: "n1", publicKey: keyOf(1) },
          { node: "n2", publicKey: keyOf(1) },
        ],
      },
    ],
    ["half a key", { nodes: [{ node: "n1", publicKey: keyOf(1).slice(0, 32) }] }],
    ["a name that is a path", { nodes: [{ node: "../n1", publicKey: keyOf(1) }] }],
  ])("refuses to sign a list with %s", (_, wrong) => {
    expect(() => signRecord(ALLOW_LIST, list(wrong), operator)).toThrow();
  });

  test("fits 5,000 nodes into a list", () => {
    const nodes = Array.from({ length: 5_000 }, (_, i) => ({
      node: `provider-fra1-${String(i).padStart(5, "0")}`,
      publicKey: String(i).padStart(64, "0"),
    }));
    expect(signRecord(ALLOW_LIST, list({ nodes }), operator).length).toBeLessThanOrEqual(ALLOW_LIST.maxBytes);
  });
});
