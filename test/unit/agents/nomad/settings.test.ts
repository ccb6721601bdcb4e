/**
 * Tests that Nomad's variables are read as the `nomad` command reads them, and that errors name the variable but not
 * its value.
 */
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import * as fc from "fast-check";
import { connectNomad } from "../../../../src/agents/nomad/connect.js";
import { nomadSettingsFrom } from "../../../../src/agents/nomad/settings.js";
import { displayAddress } from "../../../../src/agents/settings.js";
import { SettingsError } from "../../../../src/base/node/setting-text.js";
import { tempDir } from "../../../harness/temp-dir.js";

describe("nomadSettingsFrom", () => {
  test("defaults to the local agent for unset and empty variables", () => {
    const expected = {
      address: { secure: false, host: "127.0.0.1", port: 4646, pathPrefix: "", socketPath: null },
      tls: { verify: true, caFile: null, caPath: null, certFile: null, keyFile: null, serverName: null },
      token: null,
      basicAuth: null,
      region: null,
      namespace: null,
    };
    expect(nomadSettingsFrom({})).toEqual(expected);
    expect(nomadSettingsFrom({ NOMAD_ADDR: "", NOMAD_TOKEN: "", NOMAD_SKIP_VERIFY: "" })).toEqual(expected);
  });

  test.each([
    ["http://10.0.0.5:4646", { secure: false, host: "10.0.0.5", port: 4646 }],
    ["https://nomad.example:8443/", { secure: true, host: "nomad.example", port: 8443 }],
    ["https://nomad.example", { secure: true, host: "nomad.example", port: 443 }],
    ["http://nomad.example", { secure: false, host: "nomad.example", port: 80 }],
    ["http://[::1]:4646", { secure: false, host: "::1", port: 4646 }],
    ["unix:///run/nomad.sock", { socketPath: "/run/nomad.sock" }],
  ])("parses NOMAD_ADDR=%s", (address, expected) => {
    expect(nomadSettingsFrom({ NOMAD_ADDR: address }).address).toMatchObject(expected);
  });

  test("reads every variable into its field", () => {
    const settings = nomadSettingsFrom({
      NOMAD_ADDR: "https://n:4646",
      NOMAD_TOKEN: "secret",
      NOMAD_HTTP_AUTH: "user:word",
      NOMAD_REGION: "global",
      NOMAD_NAMESPACE: "team",
      NOMAD_CACERT: "/ca.pem",
      NOMAD_CAPATH: "/ca.d",
      NOMAD_CLIENT_CERT: "/cert.pem",
      NOMAD_CLIENT_KEY: "/key.pem",
      NOMAD_TLS_SERVER_NAME: "client.global.nomad",
      NOMAD_SKIP_VERIFY: "1",
    });
    expect(settings).toMatchObject({ token: "secret", basicAuth: "user:word", region: "global", namespace: "team" });
    expect(settings.tls).toEqual({
      caFile: "/ca.pem",
      caPath: "/ca.d",
      certFile: "/cert.pem",
      keyFile: "/key.pem",
      serverName: "client.global.nomad",
      verify: false,
    });
  });

  test.each([
    ["NOMAD_ADDR", { NOMAD_ADDR: "hunter2" }],
    ["NOMAD_ADDR", { NOMAD_ADDR: "127.0.0.1:4646" }],
    ["NOMAD_ADDR", { NOMAD_ADDR: "ftp://hunter2" }],
    ["NOMAD_ADDR", { NOMAD_ADDR: "http://user:hunter2@n:4646" }],
    ["NOMAD_ADDR", { NOMAD_ADDR: "http://n:4646/hunter2" }],
    ["NOMAD_ADDR", { NOMAD_ADDR: "http://n:4646?token=hunter2" }],
    ["NOMAD_ADDR", { NOMAD_ADDR: "unix://hunter2.sock" }],
    ["NOMAD_TOKEN", { NOMAD_TOKEN: "hunter2\nhunter2" }],
    ["NOMAD_TOKEN", { NOMAD_TOKEN: "hunter2 x" }],
    ["NOMAD_SKIP_VERIFY", { NOMAD_SKIP_VERIFY: "hunter2" }],
    ["NOMAD_CLIENT_KEY", { NOMAD_CLIENT_CERT: "/hunter2" }],
    ["NOMAD_CLIENT_CERT", { NOMAD_CLIENT_KEY: "/hunter2" }],
  ])("names %s in the error without quoting its value: %j", (variable, env) => {
    const error = refusal(env);
    expect(error.where).toBe(variable);
    expect(error.message.startsWith(`${variable}: `)).toBe(true);
    expect(error.message).not.toContain("hunter2");
  });

  test("returns settings or throws a SettingsError for any values", async () => {
    const names = ["NOMAD_ADDR", "NOMAD_TOKEN", "NOMAD_SKIP_VERIFY", "NOMAD_CLIENT_CERT", "NOMAD_CLIENT_KEY"] as const;
    const env = fc.record(Object.fromEntries(names.map((n) => [n, fc.oneof(fc.string(), fc.webUrl())])), {
      requiredKeys: [],
    });
    await fc.assert(
      fc.property(env, (values) => {
        try {
          expect(displayAddress(nomadSettingsFrom(values).address)).not.toBe("");
        } catch (error) {
          expect(error).toBeInstanceOf(SettingsError);
          expect(names).toContain((error as SettingsError).where);
        }
      }),
    );
  });
});

describe("connectNomad with unusable certificate files", () => {
  let folder: string;
  beforeEach(async () => {
    folder = tempDir("ibrl-nomad-tls-");
    await writeFile(join(folder, "text"), "no certificate");
    await writeFile(join(folder, "broken.pem"), "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n");
  });

  test.each([
    ["NOMAD_CACERT", { NOMAD_CACERT: "absent" }, "FOLDER/absent: does not exist"],
    ["NOMAD_CACERT", { NOMAD_CACERT: "text" }, "text has no valid certificate"],
    ["NOMAD_CACERT", { NOMAD_CACERT: "broken.pem" }, "broken.pem has no valid certificate"],
    ["NOMAD_CAPATH", { NOMAD_CAPATH: "absent" }, "cannot read the folder FOLDER/absent (ENOENT)"],
    ["NOMAD_CAPATH", { NOMAD_CAPATH: "" }, "broken.pem has no valid certificate"],
    ["NOMAD_CLIENT_CERT", { NOMAD_CLIENT_CERT: "absent", NOMAD_CLIENT_KEY: "text" }, "FOLDER/absent: does not exist"],
    [
      "NOMAD_CLIENT_CERT",
      { NOMAD_CLIENT_CERT: "broken.pem", NOMAD_CLIENT_KEY: "broken.pem" },
      "broken.pem has no valid certificate",
    ],
  ])("names %s in the error for %j: %s", (variable, files, message) => {
    const env = Object.fromEntries(Object.entries(files).map(([name, file]) => [name, join(folder, file)]));
    const settings = nomadSettingsFrom({ NOMAD_ADDR: "https://n:1", ...env });
    expect(() => connectNomad(settings)).toThrow(
      expect.objectContaining({
        where: variable,
        message: expect.stringContaining(message.replace("FOLDER", folder)),
      }),
    );
  });
});

function refusal(env: Record<string, string>): SettingsError {
  try {
    nomadSettingsFrom(env);
  } catch (error) {
    if (error instanceof SettingsError) return error;
    throw error;
  }
  throw new Error("it was accepted");
}
