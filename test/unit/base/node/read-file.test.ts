/** Tests that files and pipes are read up to a size limit, and that errors name the file. */
import { execFileSync, spawn } from "node:child_process";
import { truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { readPemFile } from "../../../../src/base/node/pem.js";
import { readJsonFile, readFileUpTo, readTokenFile } from "../../../../src/base/node/read-file.js";
import { readPublicKeys } from "../../../../src/runtime/settings/key-files.js";
import { readConfigFile } from "../../../../src/runtime/settings/setting-values.js";
import { tempDir } from "../../../harness/temp-dir.js";

const folder = tempDir("ibrl-read-file-");
const file = (content: string | Uint8Array): string => {
  const path = join(folder, "a.json");
  writeFileSync(path, content);
  return path;
};

describe("readFileUpTo", () => {
  test("reads a file of up to the limit, and rejects a larger one without reading it", () => {
    const path = file("x".repeat(200_000));
    expect(readFileUpTo(path, 200_000).toString()).toBe("x".repeat(200_000));
    expect(readFileUpTo(file(""), 10)).toEqual(Buffer.alloc(0));
    truncateSync(path, 2 ** 40); // The file is larger than the machine's memory.
    expect(() => readFileUpTo(path, 200_000)).toThrow(`${path}: is too large. The limit is 0.2 MB`);
  });

  test("limits the size of token, key, certificate and settings files", () => {
    const path = file("");
    truncateSync(path, 2 ** 40);
    for (const read of [
      () => readTokenFile("--f", path),
      () => readPemFile("--f", path, "certificate"),
      () => readPublicKeys("--f", [path]),
      () => readConfigFile(path, "--f"),
    ])
      expect(read).toThrow(`--f: ${path}: is too large. The limit is 4 MB`);
  });

  test("applies the limit to a pipe, whose size is unknown", () => {
    const pipe = join(folder, "pipe");
    execFileSync("sh", ["-c", `mkfifo '${pipe}'`]);
    const from = (bytes: number) =>
      spawn("sh", ["-c", `head -c ${String(bytes)} /dev/zero > '${pipe}'`], { stdio: "ignore" });
    from(150_000);
    expect(readFileUpTo(pipe, 200_000)).toHaveLength(150_000);
    from(1_000_000_000);
    expect(() => readFileUpTo(pipe, 200_000)).toThrow("is too large");
  });
});

describe("readJsonFile", () => {
  test("names the file if it is a directory, missing or invalid JSON, and accepts a byte order mark", () => {
    expect(() => readJsonFile(folder)).toThrow(`${folder}: is a folder. Name a file in it`);
    expect(() => readJsonFile(join(folder, "none"))).toThrow(`${join(folder, "none")}: does not exist`);
    const path = file('{"a": 1,\n}');
    expect(() => readJsonFile(path)).toThrow(`${path}: line 2: there is a comma before the closing bracket. Delete it`);
    expect(readJsonFile(file('\ufeff{"a": 1}'))).toEqual({ a: 1 });
  });
});
