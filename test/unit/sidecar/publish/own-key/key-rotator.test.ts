import { existsSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { pino } from "pino";
import { pinKey, rotationKey } from "../../../../../src/beacon/records/consul-documents.js";
import { PinStore } from "../../../../../src/beacon/trust/pins.js";
import { every } from "../../../../../src/runtime/loops.js";
import { KeyRotator } from "../../../../../src/sidecar/publish/own-key/key-rotator.js";
import { OwnPin } from "../../../../../src/sidecar/publish/own-key/own-pin.js";
import { DEFAULT_LIMITS } from "../../../../../src/sidecar/self/cadence.js";
import { loadSelf } from "../../../../../src/sidecar/self/self.js";
import { loadOrCreateIdentity } from "../../../../../src/sidecar/disk/identity.js";
import {
  adoptNextKey,
  NEXT_KEY_FILE,
  prepareNextKey,
  readOwnRotations,
  ROTATIONS_FILE,
} from "../../../../../src/sidecar/disk/rotation-files.js";
import { tempDir } from "../../../../harness/temp-dir.js";
import { manualClock } from "../../../../harness/manual-clock.js";
import { KvStore } from "../../../../harness/kv-store.js";
import { NO_TERMS } from "../../../../harness/pins.js";

const place = { node: "n1", datacenter: "dc1" };
const hex = ({ publicKey }: { publicKey: Uint8Array }) => Buffer.from(publicKey).toString("hex");
let dir: string;
beforeEach(() => (dir = tempDir("ibrl-rotation-")));

class Crash extends Error {}

const textAt = (kv: KvStore, key: string) => Buffer.from(kv.entries.get(key)?.value ?? []).toString();

/** Simulates one start of a sidecar in the state directory, and polls for a prepared key. */
async function start(
  kv: KvStore,
  at: { announce?: () => void; before?: () => void; after?: () => void } = {},
  looks = 1,
) {
  const self = loadSelf({ stateDir: dir, ...DEFAULT_LIMITS }, { logger: pino({ enabled: false }) });
  self.membership = { state: "joined", node: { ...place, nodeId: "", address: "" }, memberAddress: "" };
  const { epoch } = self;
  const pins = new PinStore([{ ...place, publicKey: hex(self.identity), origin: "cluster" }]);
  const stop = new AbortController();
  const problems: string[] = [];
  const logger = pino(
    { level: "error" },
    { write: (line: string) => void problems.push((JSON.parse(line) as { reason: string }).reason) },
  );
  const clock = {
    ...manualClock(1_795_000_000_000),
    sleep: async () => {
      if (--looks > 0) at = {};
      else stop.abort();
    },
  };
  const pin = new OwnPin({ terms: NO_TERMS, consul: kv, self, trust: pins });
  const announce = pin.publishRotation.bind(pin);
  pin.publishRotation = async (...args) => {
    at.announce?.();
    await announce(...args);
  };
  const rekey = async (change: () => void): Promise<void> => {
    at.before?.();
    change();
    at.after?.();
  };
  const rotator = new KeyRotator({ stateDir: dir, self, pins, pin, rekey, clock, logger });
  await every(clock, 1, (until) => rotator.poll(until))(stop.signal);
  return { identity: self.identity, epoch, pins, self, pin, problems };
}

const crash = () => {
  throw new Crash("the power went");
};

describe("KeyRotator", () => {
  test.each([
    ["after it was prepared", undefined],
    ["after it was signed", { announce: crash }],
    ["after it was published", { before: crash }],
    ["after it was adopted", { after: crash }],
  ])("resumes a rotation that crashed %s, and signs it only once", async (_, cut) => {
    const kv = new KvStore();
    const old = await start(kv);
    expect(await old.pin.publish(place, AbortSignal.abort())).toBeDefined();
    const next = prepareNextKey(dir);
    if (cut !== undefined) expect((await start(kv, cut)).problems).toEqual(["the power went"]);
    const now = await start(kv);
    expect(hex(now.identity)).toBe(hex(next));
    expect(hex(loadOrCreateIdentity(dir))).toBe(hex(next));
    expect(existsSync(join(dir, NEXT_KEY_FILE))).toBe(false);
    expect(now.self.rotations).toHaveLength(1);
    expect(now.self.isOwnKey(hex(old.identity)) && now.self.isOwnKey(hex(next))).toBe(true);
    const [rotation] = now.self.rotations;
    expect(now.epoch.epoch).toBeGreaterThanOrEqual(rotation?.epoch ?? Number.NaN);
    expect(await now.pin.publish(place, AbortSignal.abort())).toMatchObject({ publicKey: hex(next) });
    expect([...kv.entries.keys()]).toEqual([pinKey("dc1", "n1"), rotationKey(rotation as never)]);
    expect(textAt(kv, pinKey("dc1", "n1"))).toContain(hex(next));
    expect(await now.pin.publish(place, AbortSignal.abort())).toBeUndefined();
    expect(now.self.problems.list()).toEqual([]);
  });

  test("switches at the next poll to a key that was installed before a disk failure", async () => {
    const kv = new KvStore();
    await start(kv);
    const next = prepareNextKey(dir);
    // The rename succeeds and the next step fails, so the process keeps the old key.
    const now = await start(kv, { before: () => (adoptNextKey(dir), crash()) }, 2);
    expect(now.problems).toEqual(["the power went"]);
    expect([hex(now.identity), hex(loadOrCreateIdentity(dir))]).toEqual([hex(next), hex(next)]);
    expect(now.self.rotations).toHaveLength(1);
  });

  test("moves the node's local pin at once, and again at the next start", async () => {
    const kv = new KvStore();
    const old = await start(kv);
    const next = prepareNextKey(dir);
    const now = await start(kv);
    expect(now.pins.trustOf({ record: place, key: { hex: hex(next) } })).toMatchObject({ trust: "pinned" });
    expect(now.pins.rotationsOf("n1", "dc1")).toMatchObject([{ oldKey: hex(old.identity), newKey: hex(next) }]);
  });

  test("refuses to sign a second rotation if the prepared key was swapped", async () => {
    const kv = new KvStore();
    await start(kv);
    const signed = prepareNextKey(dir);
    await start(kv, { announce: crash });
    rmSync(join(dir, NEXT_KEY_FILE));
    prepareNextKey(dir);
    const now = await start(kv);
    expect(now.problems).toEqual([expect.stringContaining(`a rotation to key ${hex(signed)} was signed already`)]);
    expect(now.self.rotations).toHaveLength(1);
    expect(hex(now.identity)).not.toBe(hex(signed));
  });
});

describe("the rotation files", () => {
  test("prepareNextKey keeps a key that is already prepared", () => {
    loadOrCreateIdentity(dir);
    expect(prepareNextKey(dir).created).toBe(true);
    expect(prepareNextKey(dir).created).toBe(false);
  });

  test("readOwnRotations throws for a chain that fails verification", async () => {
    const kv = new KvStore();
    await start(kv);
    prepareNextKey(dir);
    await start(kv);
    const [rotation] = readOwnRotations(dir);
    const forged = {
      v: 1,
      rotations: [{ v: 1, byOld: Buffer.from(rotation?.sealed.byNew ?? []).toString("base64"), byNew: "" }],
    };
    writeFileSync(join(dir, ROTATIONS_FILE), JSON.stringify(forged), { mode: 0o600 });
    expect(() => readOwnRotations(dir)).toThrow("is not a file of valid key rotations");
  });

  test("adoptNextKey fails without a prepared key, and leaves the old key in place", () => {
    const before = hex(loadOrCreateIdentity(dir));
    expect(() => adoptNextKey(dir)).toThrow("cannot be written");
    expect(hex(loadOrCreateIdentity(dir))).toBe(before);
  });
});

describe("OwnPin", () => {
  test("reports a pin in KV with a foreign key, and does not overwrite it", async () => {
    const kv = new KvStore();
    const { pin, self } = await start(kv);
    const stranger = JSON.stringify({ v: 1, ...place, publicKey: "ab".repeat(32) });
    await kv.kvPut(pinKey("dc1", "n1"), stranger);
    expect(await pin.publish(place, AbortSignal.abort())).toBeUndefined();
    expect(self.problems.has("other-key")).toBe(true);
    expect(textAt(kv, pinKey("dc1", "n1"))).toBe(stranger);
  });
});
