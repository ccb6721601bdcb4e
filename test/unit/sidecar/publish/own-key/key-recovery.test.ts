import { rmSync } from "node:fs";
import { join } from "node:path";
import { ConsulError } from "../../../../../src/agents/consul/api.js";
import { IDENTITY_FILE, loadOrCreateIdentity } from "../../../../../src/sidecar/disk/identity.js";
import { writeOwnRotations } from "../../../../../src/sidecar/disk/rotation-files.js";
import { KeyRecovery, type KeyRecoveryDeps } from "../../../../../src/sidecar/publish/own-key/key-recovery.js";
import { DEFAULT_LIMITS } from "../../../../../src/sidecar/self/cadence.js";
import { loadSelf } from "../../../../../src/sidecar/self/self.js";
import { keyHex, rotation } from "../../../../harness/rotations.js";
import { tempDir } from "../../../../harness/temp-dir.js";

let stateDir: string;
beforeEach(() => (stateDir = tempDir("ibrl-recovery-")));

const { signal } = new AbortController();
const NODE = { node: "n1", nodeId: "id-1", datacenter: "dc1", address: "192.0.2.1" };
const findsNothing = async () => undefined;

function fixture(overrides: Partial<KeyRecoveryDeps>) {
  const self = loadSelf({ stateDir, ...DEFAULT_LIMITS }, { logger: {} as never });
  const recovery = new KeyRecovery({
    consul: { nodeEntry: async () => null },
    logger: { info: () => {} },
    self,
    formerKey: { copy: findsNothing, awaitKey: () => {} },
    stateDir,
    trustMode: "first-use",
    ...overrides,
  });
  return { self, recovery };
}

describe("KeyRecovery", () => {
  test("continues with the copied key and its rotations, in a later epoch than the earlier sidecar's", async () => {
    const copy = async () => {
      rmSync(join(stateDir, IDENTITY_FILE));
      loadOrCreateIdentity(stateDir);
      writeOwnRotations(stateDir, [rotation(1, 2, 13)]);
      return { from: "/var/lib/earlier", epoch: 20 };
    };
    const { self, recovery } = fixture({ formerKey: { copy } });
    await recovery.recoverKey(keyHex(2));
    expect(self.identity.publicKey).toEqual(loadOrCreateIdentity(stateDir).publicKey);
    expect([self.isOwnKey(keyHex(1)), self.epoch.epoch]).toEqual([true, 21]);
  });

  test("keeps its key if no earlier one is found, and asks for no handover outside a Nomad job", async () => {
    const { self, recovery } = fixture({ formerKey: { copy: findsNothing } });
    const { key } = self;
    await recovery.recoverKey(keyHex(2));
    expect([self.key, self.epoch.epoch, recovery.job]).toEqual([key, 1, undefined]);
  });

  test.each([
    ["is older than the pin", { nodeId: "id-1", modifyIndex: 9 }, "first-use", true],
    ["is newer than the pin", { nodeId: "id-1", modifyIndex: 11 }, "first-use", false],
    ["has another node ID", { nodeId: "id-2", modifyIndex: 9 }, "first-use", false],
    ["is missing", null, "first-use", false],
    ["may not be read", new ConsulError("permission", "catalog.node", "denied"), "first-use", false],
    ["is older than the pin, in open mode", { nodeId: "id-1", modifyIndex: 9 }, "open", false],
  ] as const)(
    "decides whether the host is unchanged if its catalog entry %s",
    async (_, entry, trustMode, expected) => {
      const nodeEntry = () =>
        entry instanceof ConsulError ? Promise.reject(entry) : Promise.resolve(entry && { ...NODE, ...entry });
      const { recovery } = fixture({ consul: { nodeEntry }, trustMode });
      expect(await recovery.job?.isUnchangedSince(NODE, "10", signal)).toBe(expected);
    },
  );
});
