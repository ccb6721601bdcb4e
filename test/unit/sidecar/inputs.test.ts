import { chmodSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { resolveSettings } from "../../../src/settings.js";
import { readKeysAndPrices } from "../../../src/sidecar/inputs.js";
import { tempDir } from "../../harness/temp-dir.js";
import { recordingLogger } from "../../harness/loggers.js";

let stateDir: string;
beforeEach(() => (stateDir = tempDir("ibrl-inputs-")));

function read(flags: Record<string, string | string[]>) {
  const { logger, lines } = recordingLogger((fields, message) => ({ ...fields, message }));
  const settings = resolveSettings({ flags, env: {}, hostname: "h", isRoot: false });
  const agents = { consulHealth: { health: () => ({}) } };
  return { ...readKeysAndPrices(settings, { logger } as never, agents as never), lines };
}

function writeKeyFile(content: string, mode = 0o600): string {
  const path = join(stateDir, "probe.key");
  writeFileSync(path, content);
  chmodSync(path, mode);
  return path;
}

describe("readKeysAndPrices", () => {
  test("reads the shared probe key, and logs the start of its hash instead of the key", () => {
    const file = writeKeyFile("abc\n");
    const { probeKey, lines } = read({ "probe-key-file": file });
    expect(Buffer.from(probeKey ?? []).toString()).toBe("abc");
    expect(lines).toEqual([{ file, sha256: "ba7816bf", message: expect.stringContaining("shared key") as string }]);
  });

  test("warns of a probe key that has text before its `hex:`", () => {
    const { lines } = read({ "probe-key-file": writeKeyFile(" hex:00ff\n") });
    expect(lines.at(-1)).toMatchObject({ message: expect.stringContaining("has no hex: prefix") as string });
  });

  test("refuses a probe key that other users can read", () => {
    const file = writeKeyFile("abc", 0o644);
    expect(() => read({ "probe-key-file": file })).toThrow(`chmod 600 ${file}`);
  });

  test("refuses an invalid capability or node name", () => {
    expect(() => read({ capability: ["gpu", "GPU"] })).toThrow("Write it in lower case: gpu");
    expect(() => read({ "node-name": "a b" })).toThrow('--node-name: "a b" is not a name');
  });
});
