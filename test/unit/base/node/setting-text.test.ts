import { messageWithSource, SettingsError } from "../../../../src/base/node/setting-text.js";

describe("messageWithSource", () => {
  const places = new Map([["--tls-key-file", '"tls-key-file" in $&.json']]);

  test.each([
    [new SettingsError("--tls-key-file", "is empty"), '"tls-key-file" in $&.json: is empty'],
    [new SettingsError("--tls-key-file: key.pem", "is empty"), '"tls-key-file" in $&.json: key.pem: is empty'],
    [new SettingsError("--state-dir", "is empty"), "--state-dir: is empty"],
    [new Error("--tls-key-file: failed"), "--tls-key-file: failed"],
  ])("names the source of a known setting, and changes no other message: %s", (error, message) => {
    expect(messageWithSource(error, places)).toBe(message);
  });
});
