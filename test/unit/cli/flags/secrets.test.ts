import { readTextFile } from "../../../../src/agents/read-file.js";
import { withoutSecrets } from "../../../../src/cli/flags/secrets.js";

describe("a secret in the wrong place", () => {
  test.each([16, 24, 32])("withoutSecrets hides a key of %i bytes", (bytes) => {
    const key = Buffer.alloc(bytes, "some key").toString("base64");
    expect(withoutSecrets(`${key}: does not exist`, [`--file=${key}`])).toBe("<key>: does not exist");
  });

  test("withoutSecrets keeps a path of a key's length", () => {
    const path = "/etc/consul/secrets/gossip/first";
    expect(withoutSecrets(path, [path])).toBe(path);
  });

  test.each(["https://chat.example/hook/s3cret", "chat.example/hook/s3cret"])(
    "readTextFile does not quote %s",
    (url) => {
      expect(() => readTextFile(url, "--config")).toThrow(
        /^--config: no such file. Give the path of a file, not a URL$/,
      );
    },
  );
});
