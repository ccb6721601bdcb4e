/** Tests the logic and output of the trust commands. test/integration/trust.test.ts runs them as processes. */
import { chmodSync, rmSync } from "node:fs";
import { join } from "node:path";
import { AllowListStore } from "../../../../src/beacon/trust/allow-list.js";
import { pinKey } from "../../../../src/beacon/records/consul-documents.js";
import { formatPin } from "../../../../src/beacon/trust/pins.js";
import {
  nodesToAllow,
  signAllowList,
  unknownOperatorWarnings,
  type AllowListSigningRequest,
} from "../../../../src/cli/trust/allow-list-signing.js";
import { changeLocalPin, stateDirForPins } from "../../../../src/cli/trust/local-pins.js";
import { allowListChangeDocument, allowListChangeText } from "../../../../src/cli/trust/allow-list-change.js";
import { pinChangeText } from "../../../../src/cli/trust/pin-change.js";
import {
  TRUST_MEANING,
  trustTable,
  trustListDocument,
  trustShowText,
  trustShowDocument,
} from "../../../../src/cli/trust/trust-list.js";
import type { ConsulApi, KvEntry } from "../../../../src/agents/consul/api.js";
import { PIN_FILE, writePins } from "../../../../src/sidecar/disk/pin-file.js";
import { CommandError } from "../../../../src/cli/command/command-error.js";
import { deletePin, putAllowListDocument, putPin } from "../../../../src/cli/trust/trust-records.js";
import { bareView, fullView } from "../../../harness/node-views.js";
import { identity, NOW_MS } from "../../../harness/records.js";
import { tempDir } from "../../../harness/temp-dir.js";
import { clusterPin } from "../../../harness/pins.js";
import { keyHex } from "../../../harness/rotations.js";

const hex = (key: Uint8Array) => Buffer.from(key).toString("hex");
const idOf = (seed: number) => keyHex(seed).slice(0, 16);
const operator = identity(200);

const sign = (more: Partial<AllowListSigningRequest> = {}) =>
  signAllowList({
    operator,
    others: new Set(),
    datacenter: "dc1",
    last: null,
    inCluster: null,
    replace: false,
    edit: { add: [], remove: [] },
    nowMs: NOW_MS,
    ...more,
  });
const add = (...nodes: [string, number][]) => ({
  add: nodes.map(([node, seed]) => ({ node, publicKey: keyHex(seed) })),
  remove: [],
});
const bytes = (document: string | null) => Buffer.from(document ?? "");

describe("unknownOperatorWarnings", () => {
  test.each([
    [[keyHex(2)], 1],
    [[], 1],
    [[keyHex(2), keyHex(1)], 0],
    [undefined, 0],
  ])("with the installed keys %j, has %i warnings", (installed, count) => {
    expect(unknownOperatorWarnings(keyHex(1), "my.pem", installed)).toEqual(
      Array(count).fill(expect.stringContaining("ignore a list that is signed with my.pem")),
    );
  });
});

describe("signAllowList", () => {
  const first = sign({ edit: add(["n2", 2], ["n10", 10], ["n1", 1]) });

  test("signs a first list with serial 1 and sorted names, which a reader accepts", () => {
    expect(first.list).toMatchObject({ serial: 1, nodes: [{ node: "n1" }, { node: "n10" }, { node: "n2" }] });
    const reader = new AllowListStore(new Set([hex(operator.publicKey)]));
    expect(reader.offer(bytes(first.document), "dc1")).toMatchObject({ ok: true, taken: true });
  });

  test("reports the added, replaced and removed nodes", () => {
    const next = sign({ inCluster: bytes(first.document), edit: { ...add(["n1", 9], ["n3", 3]), remove: ["n2"] } });
    expect(next.list.serial).toBe(2);
    expect(next.changes).toEqual([
      { node: "n1", before: keyHex(1), after: keyHex(9) },
      { node: "n2", before: keyHex(2) },
      { node: "n3", after: keyHex(3) },
    ]);
    const document = allowListChangeDocument(next, hex(operator.publicKey), true, []);
    expect(allowListChangeText(document, "KV")).toBe(
      [
        `Allow-list of dc1, serial 2, does not expire, signed by ${hex(operator.publicKey)}`,
        `  ~ n1  key ID ${idOf(1)} becomes ${idOf(9)}  key ${keyHex(9)}`,
        `  - n2  key ID ${idOf(2)}`,
        `  + n3  key ID ${idOf(3)}  key ${keyHex(3)}`,
        "The list has 3 nodes. Written to KV.",
      ].join("\n"),
    );
  });

  test("signs nothing if nothing changed, and keeps the expiry until a new one is given", () => {
    const same = sign({ inCluster: bytes(first.document), edit: add(["n1", 1]) });
    expect(same).toMatchObject({ document: null, list: { serial: 1 }, changes: [] });
    const ending = sign({ inCluster: bytes(first.document), edit: { add: [], remove: [], expiresAtMs: NOW_MS + 1 } });
    expect(ending.list).toMatchObject({ serial: 2, expiresAtMs: NOW_MS + 1 });
    expect(sign({ inCluster: bytes(ending.document), edit: add(["n4", 4]) }).list.expiresAtMs).toBe(NOW_MS + 1);
    expect(
      sign({ inCluster: bytes(ending.document), edit: { add: [], remove: [], expiresAtMs: null } }).list,
    ).not.toHaveProperty("expiresAtMs");
  });

  test("signs an unchanged list that another operator has signed, and only once", () => {
    const successor = { operator: identity(202), others: new Set([hex(operator.publicKey)]) };
    const { list, document } = sign({ ...successor, inCluster: bytes(first.document) });
    expect(list).toMatchObject({ serial: 2, nodes: first.list.nodes });
    expect(new AllowListStore(new Set([keyHex(202)])).offer(bytes(document), "dc1")).toMatchObject({ ok: true });
    expect(sign({ ...successor, inCluster: bytes(document) }).document).toBeNull();
  });

  test("edits the newer local copy if an older list was replayed in KV", () => {
    const second = sign({ inCluster: bytes(first.document), edit: { add: [], remove: ["n1"] } });
    const third = sign({ last: bytes(second.document), inCluster: bytes(first.document) });
    expect(third.list).toMatchObject({ serial: 3, nodes: [{ node: "n10" }, { node: "n2" }] });
    expect(third.document).not.toBeNull();
    expect(third.warnings).toEqual([expect.stringMatching(/^the list in Consul KV is not used.*superseded/)]);
    expect(sign({ last: bytes(second.document) }).warnings).toEqual([expect.stringMatching(/^Consul KV has no list/)]);
  });

  test("refuses another operator's list unless it is trusted or replaced, and then raises its serial", () => {
    const theirs = sign({ operator: identity(201), edit: add(["n1", 1]) });
    const theirsLater = sign({ operator: identity(201), inCluster: bytes(theirs.document), edit: add(["n2", 2]) });
    expect(() => sign({ inCluster: bytes(theirsLater.document) })).toThrow(CommandError);
    expect(
      sign({
        inCluster: bytes(theirsLater.document),
        others: new Set([hex(identity(201).publicKey)]),
        edit: add(["n3", 3]),
      }).list,
    ).toMatchObject({ serial: 3, nodes: [{}, {}, {}] });
    expect(sign({ inCluster: bytes(theirsLater.document), replace: true, edit: add(["n3", 3]) }).list).toMatchObject({
      serial: 3,
      nodes: [{ node: "n3" }],
    });
  });

  test("replaces a KV value that is not a list, with a warning", () => {
    expect(sign({ inCluster: Buffer.from("rubbish"), edit: add(["n1", 1]) })).toMatchObject({
      list: { serial: 1 },
      warnings: [expect.stringMatching(/is replaced/)],
    });
  });
});

describe("nodesToAllow", () => {
  const pins = [clusterPin("n1", 1), clusterPin("n2", 2)];

  test("uses the pinned key unless a key is given", () => {
    expect(nodesToAllow(["n1", `n3=${keyHex(3).toUpperCase()}`], false, pins)).toEqual([
      { node: "n1", publicKey: keyHex(1) },
      { node: "n3", publicKey: keyHex(3) },
    ]);
    expect(nodesToAllow([`n2=${keyHex(9)}`], true, pins)).toEqual([
      { node: "n1", publicKey: keyHex(1) },
      { node: "n2", publicKey: keyHex(9) },
    ]);
  });

  test("refuses a node that signs with a key other than its pin, unless the key is given", () => {
    const present = new Map([["n1", keyHex(7)]]);
    expect(() => nodesToAllow(["n1"], false, pins, present)).toThrow(`If you reinstalled it, write n1=${keyHex(7)}.`);
    expect(nodesToAllow([`n1=${keyHex(7)}`], false, pins, present)).toEqual([{ node: "n1", publicKey: keyHex(7) }]);
    expect(nodesToAllow(["n2"], false, pins, present)).toEqual([{ node: "n2", publicKey: keyHex(2) }]);
  });

  test.each([
    [["n9"], /Consul KV has no key for n9\. Write NODE=KEY/],
    [["n1=abcd"], /Write all 64 hex digits/],
    [[`n1=01${"00".repeat(31)}`], /small-order/],
    [["../n1"], /not a valid Consul node name/],
  ])("rejects %j", (given, message) => {
    expect(() => nodesToAllow(given, false, pins)).toThrow(message);
  });
});

describe("putPin, deletePin and putAllowListDocument", () => {
  function kv(entries: Record<string, string>) {
    const store = new Map(Object.entries(entries));
    const entry = (key: string): KvEntry | null =>
      store.has(key) ? { key, value: Buffer.from(store.get(key) ?? ""), modifyIndex: "7" } : null;
    const api: Pick<ConsulApi, "kvGet" | "kvPut" | "kvDelete"> = {
      kvGet: async (key) => ({ value: entry(key), index: "7", lastContactMs: 0, knownLeader: true }),
      kvPut: async (key, value, { cas } = {}) => {
        if (cas !== (store.has(key) ? "7" : "0")) return false;
        store.set(key, String(value));
        return true;
      },
      kvDelete: async (key) => void store.delete(key),
    };
    return { store, api };
  }
  const KEY = pinKey("dc1", "n1");

  test("add a pin, leave an identical one unchanged, and replace another only on request", async () => {
    const { api, store } = kv({});
    expect(await putPin(api, clusterPin("n1", 1), false)).toEqual({ change: "added" });
    expect(await putPin(api, clusterPin("n1", 1), false)).toEqual({ change: "unchanged" });
    await expect(putPin(api, clusterPin("n1", 2), false)).rejects.toMatchObject({
      code: "pinned-otherwise",
      message: expect.stringContaining(keyHex(1)) as string,
    });
    expect(store.get(KEY)).toBe(formatPin(clusterPin("n1", 1)));
    expect(await putPin(api, clusterPin("n1", 2), true)).toEqual({ change: "replaced", before: keyHex(1) });
    expect(await deletePin(api, "dc1", "n1")).toMatchObject({ pin: clusterPin("n1", 2) });
    expect(await deletePin(api, "dc1", "n1")).toBeNull();
  });

  test("replace a KV value that is not a pin only on request", async () => {
    const { api } = kv({ [KEY]: "rubbish" });
    await expect(putPin(api, clusterPin("n1", 1), false)).rejects.toMatchObject({ code: "pinned-otherwise" });
    expect(await putPin(api, clusterPin("n1", 1), true)).toEqual({ change: "replaced", before: null });
  });

  test("reject a write after a concurrent change instead of retrying", async () => {
    const { api } = kv({});
    await putAllowListDocument(api, "dc1", "{}", null);
    await expect(putAllowListDocument(api, "dc1", "{}", null)).rejects.toMatchObject({ code: "changed-meanwhile" });
  });
});

describe("the output of the trust commands", () => {
  const conflict = bareView("node-3", { trust: "pin-conflict", detail: "its pin is gone\u001b[2J" });

  test("trustTable shows state, key ID and reason with control characters escaped", () => {
    expect(trustTable([fullView(), conflict], { columns: Infinity, color: false })).toBe(
      [
        "NODE    TRUST         BEACON ID         WHY",
        `node-1  pinned        ${idOf(1)}`,
        "node-3  pin-conflict  -                 its pin is gone\\u001b[2J",
      ].join("\n"),
    );
    expect(trustListDocument([fullView(), conflict]).nodes).toMatchObject([
      { node: "node-1", verified: true, publicKey: keyHex(1) },
      { verified: false, trust: "pin-conflict", publicKey: null },
    ]);
  });

  test("trustShowText gives advice and marks what could not be read", () => {
    const records = { pin: { publicKey: keyHex(1) }, list: { serial: 4, signedBy: keyHex(200), publicKey: null } };
    const text = trustShowText(conflict, records);
    expect(text).toContain(
      "Do:          if a sidecar ran on the node before as another user, run `sudo hypercore identity adopt --replace` on the node",
    );
    expect(text).toContain(`Key in KV:   ${keyHex(1)}`);
    expect(text).toContain(`Allow-list:  serial 4, signed by ${keyHex(200)}, without this node`);
    expect(trustShowText(fullView(), { pin: { problem: "no agent" }, list: null })).toMatch(
      /Key in KV: {3}unknown: no agent\nAllow-list: {2}none$/,
    );
    expect(trustShowDocument(conflict, records)).toMatchObject({
      schemaVersion: 1,
      node: { trust: "pin-conflict" },
      todo: TRUST_MEANING["pin-conflict"].todo,
      ...records,
    });
  });

  test("pinChangeText says what remains to be done on other hosts", () => {
    const change = {
      schemaVersion: 1 as const,
      node: "n1",
      datacenter: "dc1",
      publicKey: keyHex(1),
      kv: { change: "replaced" as const, before: keyHex(2) },
      host: null,
    };
    expect(pinChangeText(change, { path: "/var/lib/x", hasState: false })).toMatch(
      /expected key set to .* \(key ID .*\)\n {2}KV: replaced, was .*\n {2}This node: \/var\/lib\/x has no keys.*\n {2}Other nodes: /,
    );
    const gone = {
      ...change,
      publicKey: null,
      kv: null,
      host: { folder: "/var/lib/x", before: keyHex(1), error: null },
    };
    expect(pinChangeText(gone, { path: "/var/lib/x", hasState: true })).not.toContain("KV:");
  });

  test("changeLocalPin reports a disk error if KV was changed, and throws it otherwise", () => {
    const path = tempDir("ibrl-pins-");
    writePins(path, []);
    chmodSync(join(path, PIN_FILE), 0o644); // The wrong mode makes the change fail for any user, root included.
    const folder = stateDirForPins(path);
    const added = clusterPin("n1", 1);
    expect(() => changeLocalPin(folder, added, added, false)).toThrow("has mode 0644");
    const host = changeLocalPin(folder, added, added, true);
    const text = pinChangeText(
      {
        schemaVersion: 1,
        node: "n1",
        datacenter: "dc1",
        publicKey: keyHex(1),
        kv: { change: "added", before: null },
        host,
      },
      folder,
    );
    expect(text).toMatch(/\n {2}KV: added\n {2}This node: not changed\. .*has mode 0644.*--only-here/);
    rmSync(path, { recursive: true });
    expect(() => stateDirForPins(path)).toThrow(`--state-dir: ${path} does not exist`);
  });
});
