import { readKeyring } from "../../../../../src/cli/doctor/gossip/keyring.js";

const [KEY, OLD] = [Buffer.alloc(32, 0xff).toString("base64"), Buffer.alloc(16, 2).toString("base64")];
const read = (text: string): string[] =>
  readKeyring({ variable: "KEY" }, { KEY: text }).map((key) => Buffer.from(key).toString("base64"));

describe("readKeyring", () => {
  test.each([
    ["a key alone", `${KEY}\n`, [KEY]],
    ["a quoted key below a comment", `# gossip\n"${KEY}"\n`, [KEY]],
    ["an environment file", `export GOSSIP_SECRET=${KEY}\nOTHER=1\n`, [KEY]],
    ["JSON with a capital and escapes", `{"Encrypt": "${KEY.replaceAll("/", "\\u002F")}"}`, [KEY]],
    ["a heredoc", `encrypt = <<-END\n  ${KEY}\n  END\n`, [KEY]],
    ["a file whose metadata has the same name", `encrypt = "${KEY}"\nnode_meta { encrypt = "yes" }`, [KEY]],
    ["the last of two settings first", `encrypt = "${OLD}"\nencrypt = "${KEY}"`, [KEY, OLD]],
    ["a keyring", JSON.stringify([KEY, OLD], null, 2), [KEY, OLD]],
    ["JSON", JSON.stringify({ auto_encrypt: { tls: true }, encrypt: KEY, encrypt_verify_incoming: true }), [KEY]],
    [
      "HCL with comments",
      `# encrypt = "${OLD}"\n/* encrypt = "${OLD}" */\nx = "http://y/*"\nencrypt = "${KEY}" // new`,
      [KEY],
    ],
  ])("reads %s", (_, text, keys) => {
    expect(read(text)).toEqual(keys);
  });

  test.each([KEY.slice(8), `encrypt = "${KEY.slice(8)}"`, 'datacenter = "dc1"', "[]"])(
    "refuses %s without quoting it",
    (text) => {
      expect(() => read(text)).toThrow(
        /^--gossip-key-env: found no gossip key\. Expected the output of .* serf\/local\.keyring$/,
      );
    },
  );

  test("does not repeat a key that was given in place of the variable's name", () => {
    expect(() => readKeyring({ variable: KEY }, {})).toThrow(/^--gossip-key-env: this variable is not set\. [^/]*$/);
  });
});
