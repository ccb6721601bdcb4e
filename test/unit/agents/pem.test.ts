import { generateKeyPairSync } from "node:crypto";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { readPemFile } from "../../../src/agents/pem.js";

const directory = mkdtempSync(join(tmpdir(), "ibrl-pem-"));
afterAll(() => rmSync(directory, { recursive: true }));

describe("readPemFile", () => {
  test("says that a private key has a passphrase", () => {
    const { privateKey } = generateKeyPairSync("ed25519");
    const file = join(directory, "key.pem");
    writeFileSync(file, privateKey.export({ type: "pkcs8", format: "pem", cipher: "aes-128-cbc", passphrase: "test" }));
    expect(() => readPemFile("--tls-key-file", file, "private key")).toThrow(
      `--tls-key-file: ${file} has a passphrase`,
    );
  });
});
