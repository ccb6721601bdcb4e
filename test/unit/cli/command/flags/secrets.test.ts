import { readTextFile } from "../../../../../src/base/node/read-file.js";
import { withoutSecrets } from "../../../../../src/cli/command/flags/secrets.js";
import { runCli } from "../../../../harness/built-cli.js";

describe("a secret in the wrong place", () => {
  test.each([16, 24, 32])("withoutSecrets hides a key of %i bytes", (bytes) => {
    const key = Buffer.alloc(bytes, "some key").toString("base64");
    expect(withoutSecrets(`${key}: does not exist`, [`--file=${key}`])).toBe("<key>: does not exist");
  });

  test.each(["sidecar --config", "acl render", "dev"])("hypercore %s does not print a key", async (command) => {
    const key = Buffer.alloc(32, "some key").toString("base64");
    const { stderr } = await runCli([...command.split(" "), key]);
    expect(stderr).toContain("<key>");
    expect(stderr).not.toContain(key);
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
