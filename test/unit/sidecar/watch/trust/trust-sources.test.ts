/** These tests cover how pins, allow-lists and operator keys are read from KV and from files. */
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import {
  ALLOW_LIST,
  type AllowList,
  AllowListStore,
  allowListDocument,
} from "../../../../../src/beacon/trust/allow-list.js";
import { allowListKey, pinKey, rotationsPrefix } from "../../../../../src/beacon/records/consul-documents.js";
import { verifyStatement, signRecord } from "../../../../../src/beacon/records/envelope.js";
import { formatPin, type Pin, PinStore } from "../../../../../src/beacon/trust/pins.js";
import { AllowListWatch } from "../../../../../src/sidecar/watch/trust/allow-list-watch.js";
import { Backoff } from "../../../../../src/runtime/limits/backoff.js";
import { createMetrics } from "../../../../../src/runtime/telemetry/metrics.js";
import { syncPins } from "../../../../../src/sidecar/watch/catalog.js";
import { type ConsulApi, ConsulError, type KvEntry, type ReadOptions } from "../../../../../src/agents/consul/api.js";
import { RotationReader } from "../../../../../src/sidecar/watch/trust/rotation-reader.js";
import { readOperatorKeys } from "../../../../../src/runtime/settings/key-files.js";
import { SettingsError } from "../../../../../src/runtime/settings/settings.js";
import { resolveSettings } from "../../../../../src/settings.js";
import { makeStateDir } from "../../../../../src/sidecar/disk/atomic-file.js";
import { PinFile, writePins } from "../../../../../src/sidecar/disk/pin-file.js";
import { listing } from "../../../../harness/kv-store.js";
import { identity, NOW_MS } from "../../../../harness/records.js";
import { tempDir } from "../../../../harness/temp-dir.js";
import { manualClock } from "../../../../harness/manual-clock.js";
import { consulRead } from "../../../../harness/consul-reads.js";
import { clusterPin } from "../../../../harness/pins.js";

const hex = (key: Uint8Array) => Buffer.from(key).toString("hex");
const operator = identity(200);

let folder: string;
beforeEach(() => {
  folder = tempDir("ibrl-trust-");
  makeStateDir(join(folder, "state"));
});

describe("syncPins", () => {
  const entry = (p: Pin, value = formatPin(p)): KvEntry => ({
    key: pinKey("dc1", p.node),
    value: Buffer.from(value),
    modifyIndex: "1",
  });
  /** Returns a fake Consul with separate results for stale and consistent reads. */
  function consul(stale: KvEntry[], consistent = stale, filteredByAcl?: true) {
    const asked: (string | undefined)[] = [];
    const kvList = async (prefix: string, options: ReadOptions = {}) => {
      if (prefix === rotationsPrefix("dc1")) return { ...consulRead([]), oversized: [] };
      asked.push(options.consistency);
      const value = options.consistency === "consistent" ? consistent : stale;
      return { ...consulRead(value), oversized: [], ...(filteredByAcl === undefined ? {} : { filteredByAcl }) };
    };
    const unexpected = () => Promise.reject(new Error("not expected"));
    return { asked, api: { ...listing(() => []), kvList, kvGet: unexpected, nodeEntry: unexpected } };
  }
  const book = () => new PinStore([clusterPin("n1", 1)]);
  const read = async (pins: PinStore, { api }: ReturnType<typeof consul>) => {
    await syncPins(api, "dc1", { pins, rotations: new RotationReader() }, { consistency: "stale" });
    return pins.describeKvConflict("n1", "dc1");
  };

  test("keeps a pin that only a stale server lacks", async () => {
    const lagging = consul([], [entry(clusterPin("n1", 1))]);
    expect(await read(book(), lagging)).toBeUndefined();
    expect(lagging.asked).toEqual(["stale", "consistent"]);
    const whole = consul([entry(clusterPin("n1", 1))]);
    await read(book(), whole);
    expect(whole.asked).toEqual(["stale"]);
  });

  test("reports a conflict if the leader has no pin, or an invalid one", async () => {
    expect(await read(book(), consul([]))).toMatch(/gone from KV/);
    expect(await read(book(), consul([entry(clusterPin("n1", 1), "rubbish")]))).toMatch(/gone from KV/);
    expect(await read(book(), consul([entry(clusterPin("n1", 2))]))).toMatch(/pinned key in KV was changed/);
  });

  test("keeps a pin that the token may not read", async () => {
    expect(await read(book(), consul([], [], true))).toBeUndefined();
  });
});

describe("PinFile", () => {
  const state = () => join(folder, "state");

  test("returns another process's edit once, and never its own write", () => {
    const file = new PinFile(state());
    expect(file.read()).toEqual([]);
    file.write([clusterPin("n1", 1), clusterPin("n2", 2)]);
    expect(file.readIfEdited()).toBeUndefined();
    writePins(state(), [clusterPin("n2", 2)]);
    expect(file.readIfEdited()).toEqual([clusterPin("n2", 2)]);
    expect(file.readIfEdited()).toBeUndefined();
  });

  test("ignores a deleted file, and throws once for a damaged one", () => {
    const file = new PinFile(state());
    file.write([clusterPin("n1", 1)]);
    rmSync(join(state(), "pins.json"));
    expect(file.readIfEdited()).toBeUndefined();
    writeFileSync(join(state(), "pins.json"), "{", { mode: 0o600 });
    expect(() => file.readIfEdited()).toThrow(/is not a pin file/);
    expect(file.readIfEdited()).toBeUndefined();
  });
});

describe("AllowListWatch", () => {
  function document(serial: number): string {
    const record: AllowList = { datacenter: "dc1", serial, issuedAtMs: NOW_MS, nodes: [] };
    const opened = verifyStatement(ALLOW_LIST, signRecord(ALLOW_LIST, record, operator));
    if (!opened.ok) throw new Error(opened.detail);
    return allowListDocument(opened.signed);
  }

  /** Runs the watch until it has read all responses. A string is a document, and an Error is a failed read. */
  async function watch(
    answers: (string | null | Error)[],
    { disk = null as string | null, file = null as string | null, isDiskFull = false } = {},
  ) {
    const ending = new AbortController();
    const lists = new AllowListStore(new Set([hex(operator.publicKey)]));
    const seen: string[] = [];
    const kept = { document: disk };
    const left = [...answers];
    const say = (fields: { source?: string; serial?: number; reason?: string }) =>
      void seen.push(`${fields.source ?? "disk"} ${String(fields.serial ?? fields.reason)}`);
    const kvGet: ConsulApi["kvGet"] = async (key) => {
      expect(key).toBe(allowListKey("dc1"));
      const answer = left.shift();
      if (left.length === 0) ending.abort();
      if (answer instanceof Error) throw answer;
      const value =
        answer === null || answer === undefined ? null : { key, value: Buffer.from(answer), modifyIndex: "1" };
      return consulRead(value, "7");
    };
    await new AllowListWatch({
      consul: { kvGet },
      clock: manualClock(NOW_MS),
      backoff: new Backoff(() => 0),
      lists,
      disk: {
        read: () => kept.document,
        write: (text) => {
          if (isDiskFull) throw new Error("no space left");
          kept.document = text;
        },
      },
      file: () => (file === null ? null : Buffer.from(file)),
      metrics: createMetrics({ defaults: false }),
      logger: { info: say, warn: say, error: say },
      health: {
        onResult: (error) => {
          if (error !== undefined) seen.push((error as ConsulError).code);
        },
      },
      self: { nodeRef: { node: "n1", datacenter: "dc1" }, cadence: { catalogReadMs: 0 } },
    }).run(ending.signal);
    return { seen, serial: lists.current?.record.serial, kept: kept.document };
  }

  test("uses the newest list from disk, file or KV, and saves it", async () => {
    expect(await watch([document(2), document(5)], { disk: document(3), file: document(4) })).toEqual({
      seen: ["disk 3", "file 4", "kv superseded", "kv 5"],
      serial: 5,
      kept: document(5),
    });
  });

  test("keeps the newer list if KV has an older one or none", async () => {
    expect(await watch([document(2), null, null], { disk: document(3) })).toMatchObject({
      seen: ["disk 3", "kv superseded"],
      serial: 3,
      kept: document(3),
    });
  });

  test("reports a failed read, and uses the next one", async () => {
    const down = new ConsulError("unreachable", "kv.get", "down");
    expect(await watch([down, document(1)])).toMatchObject({ seen: ["unreachable", "kv 1"], serial: 1 });
  });

  test("logs an invalid list once, however often it is read", async () => {
    const { seen, serial } = await watch([null, null, null], { file: "{}" });
    expect([seen, serial]).toEqual([[expect.stringMatching(/^file /)], undefined]);
  });

  test("uses a list that it cannot save, and logs the failure", async () => {
    const { seen, serial, kept } = await watch([document(2), null], { isDiskFull: true });
    expect([seen, serial, kept]).toEqual([["kv 2", expect.stringMatching(/^disk /)], 2, null]);
  });
});

describe("readOperatorKeys", () => {
  const key = hex(operator.publicKey);

  test("accepts keys in hex, and files with one key per line", () => {
    const path = join(folder, "operators");
    writeFileSync(path, `${key.toUpperCase()}\n\n${hex(identity(201).publicKey)}\n`);
    expect([...readOperatorKeys([path, key])]).toEqual([key, hex(identity(201).publicKey)]);
  });

  test.each([
    ["the small-order key that passes any signature", `01${"00".repeat(31)}`, /small-order/],
    ["a key that is not canonical", "ff".repeat(32), /not-canonical/],
    ["a file that is not there", "/nowhere/operator.pub", /neither 64 hex digits nor a file/],
  ])("%s is refused", (_, given, message) => {
    expect(() => readOperatorKeys([given])).toThrow(SettingsError);
    expect(() => readOperatorKeys([given])).toThrow(message);
  });

  test("the settings require an operator key in allow-list mode", () => {
    const resolve = (flags: Record<string, string | string[]>) =>
      resolveSettings({ flags, env: {}, hostname: "h", isRoot: false });
    expect(() => resolve({ "trust-mode": "allow-list" })).toThrow(/--trust-mode: allow-list needs --operator-key/);
    expect(resolve({ "trust-mode": "allow-list", "operator-key": [key] })).toMatchObject({
      trustMode: "allow-list",
      operatorKeys: [key],
    });
    expect(resolve({})).toMatchObject({ trustMode: "first-use", operatorKeys: [], allowListFile: "" });
  });
});
