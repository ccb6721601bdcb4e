import { generateKeyPairSync } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { readPemFile } from "../../../../src/base/node/pem.js";
import { tempDir } from "../../../harness/temp-dir.js";

const directory = tempDir("ibrl-pem-");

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
