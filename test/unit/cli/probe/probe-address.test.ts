/** Tests how `hypercore probe` reads its target address and its key file. */
import { chmodSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { readProbeSecretFile } from "../../../../src/runtime/settings/key-files.js";
import { CommandError } from "../../../../src/cli/command/command-error.js";
import { parseProbeAddress, resolveProbeAddress } from "../../../../src/cli/probe/probe-address.js";
import { tempDir } from "../../../harness/temp-dir.js";

describe("parseProbeAddress", () => {
  test.each<[string, string, number]>([
    ["reflector.example", "reflector.example", 8862],
    ["reflector.example:862", "reflector.example", 862],
    ["192.0.2.9", "192.0.2.9", 8862],
    ["192.0.2.9:65535", "192.0.2.9", 65_535],
    ["'192.0.2.9' ", "192.0.2.9", 8862],
    ["::1", "::1", 8862],
    ["[::1]", "::1", 8862],
    ["[2001:db8::1]:862", "2001:db8::1", 862],
    ["fe80::1%eth0", "fe80::1%eth0", 8862],
    ["[fe80::1%eth0]:862", "fe80::1%eth0", 862],
  ])("parses %s into host and port", (text, host, port) => {
    expect(parseProbeAddress(text, 8862)).toEqual({ host, port });
  });

  test.each([
    "",
    ":862",
    "host:",
    "host:0",
    "host:65536",
    "host:8e2",
    "8862:8862",
    "host:862:1",
    "[192.0.2.9]:862",
    "[name]:1",
    "[::1",
    "a b",
    "http://x",
    "host/x",
  ])("rejects %j", (text) => {
    expect(parseProbeAddress(text, 8862)).toBeUndefined();
  });
});

describe("resolveProbeAddress", () => {
  test("returns an IP address unchanged and rejects one of the other family", async () => {
    expect(await resolveProbeAddress("192.0.2.9")).toBe("192.0.2.9");
    expect(await resolveProbeAddress("::1", 6)).toBe("::1");
    await expect(resolveProbeAddress("192.0.2.9", 6)).rejects.toMatchObject({
      code: "wrong-family",
      message: "192.0.2.9 is an IPv4 address",
    });
    await expect(resolveProbeAddress("::1", 4)).rejects.toBeInstanceOf(CommandError);
  });

  test("never resolves a bare number, which can be a node name", async () => {
    expect(parseProbeAddress("17", 8862)).toEqual({ host: "17", port: 8862 });
    await expect(resolveProbeAddress("17")).rejects.toMatchObject({ code: "unresolvable" });
  });

  test("resolves a name in the requested address family", async () => {
    expect(await resolveProbeAddress("localhost", 4)).toBe("127.0.0.1");
  });
});

describe("readProbeSecretFile", () => {
  const folder = tempDir("key-");
  const keyOf = (content: string | Buffer, mode = 0o600) => {
    const path = join(folder, "key");
    writeFileSync(path, content);
    chmodSync(path, mode);
    const { key, ...rest } = readProbeSecretFile(path);
    return { key: Buffer.from(key).toString("hex"), ...rest };
  };

  test.each<[string | Buffer, string]>([
    ["secret", "736563726574"],
    ["secret\n", "736563726574"],
    ["secret\r\n", "736563726574"],
    ["secret\n\n", "7365637265740a"],
    ["hex:00fF\n", "00ff"],
    ["hex:00 fF\r\n\n", "00ff"],
    // Existing files like this must keep their meaning, or updated and older sidecars would use different keys.
    ["HEX:00ff\n", "4845583a30306666"],
    [Buffer.from([0, 10, 255]), "000aff"],
  ])("decodes the key in %j", (content, key) => {
    expect(keyOf(content)).toMatchObject({ key, exposed: false });
  });

  test.each(["/dev/urandom", "/dev/zero"])("rejects %s instead of reading forever", (path) => {
    expect(() => readProbeSecretFile(path)).toThrow("is longer than 1024 bytes");
  });

  test.each([
    ["hex:00ff", false],
    ["my hex: a spell", false],
    ["\uFEFFhex:00ff\n", true],
    [" hex:00ff", true],
    ["HEX:00ff\n", true],
    ['"hex:00ff"\n', true],
    ["# of all hosts\nhex:00ff\n", true],
  ])("for %j sets isNearlyHex to %p", (content, isNearlyHex) => {
    expect(keyOf(content).isNearlyHex).toBe(isNearlyHex);
  });

  test.each(["", "\n", "hex:", "hex:0", "hex:xy", "x".repeat(1_025), "y".repeat(100_000)])("rejects %j", (content) => {
    expect(() => keyOf(content)).toThrow(RangeError);
  });

  test("reports a key file that other users can read", () => {
    expect(keyOf("secret", 0o640).exposed).toBe(process.platform !== "win32");
  });
});
