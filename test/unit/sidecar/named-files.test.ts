/** An unusable file in the settings must stop the sidecar before it writes anything. */
import { existsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { pino } from "pino";
import { signRecord, verifyStatement } from "../../../src/beacon/records/envelope.js";
import { ALLOW_LIST, allowListDocument } from "../../../src/beacon/trust/allow-list.js";
import { runSidecar } from "../../../src/main.js";
import { SettingsError } from "../../../src/runtime/settings/settings.js";
import { resolveSettings, SETTINGS } from "../../../src/settings.js";
import { checkAllowList, checkNamedFiles } from "../../../src/sidecar/named-files.js";
import { TestCa } from "../../harness/certificates.js";
import { identity, NOW_MS } from "../../harness/records.js";
import { keyHex } from "../../harness/rotations.js";
import { defineUnless, missing } from "../../harness/needs.js";
import { tempDir } from "../../harness/temp-dir.js";

defineUnless(missing("openssl"), "checkNamedFiles", () => {
  const folder = tempDir("ibrl-named-files-");
  const stateDir = join(folder, "state");
  const ca = new TestCa(folder, "ca");
  const { certFile, keyFile } = ca.issue("IP:127.0.0.1");

  function file(name: string, content: string, mode = 0o600): string {
    writeFileSync(join(folder, name), content, { mode });
    return join(folder, name);
  }
  const settingsOf = (flags: Record<string, string | string[]>) =>
    resolveSettings({ flags: { "state-dir": stateDir, ...flags }, env: {}, hostname: "h", isRoot: false });

  /** The settings in each group are valid only together. */
  const GROUPS: Record<string, string>[] = [
    { "tls-cert-file": certFile, "tls-key-file": keyFile, "tls-client-ca-file": ca.caFile },
    { "consul-client-cert": certFile, "consul-client-key": keyFile },
    { "nomad-client-cert": certFile, "nomad-client-key": keyFile },
  ];
  const FILE_SETTINGS = SETTINGS.filter(
    ({ kind, items, name }) => (kind === "path" || items === "keys") && name !== "state-dir",
  );

  describe("runSidecar", () => {
    test.each(FILE_SETTINGS)("refuses a missing file in --$name", async ({ name, kind }) => {
      const missing = join(folder, "missing");
      const flags = { ...GROUPS.find((group) => name in group), [name]: kind === "list" ? [missing] : missing };
      const error = await runSidecar(settingsOf(flags), pino({ enabled: false }), AbortSignal.abort()).catch(
        (thrown: unknown) => thrown,
      );
      expect(error).toBeInstanceOf(SettingsError);
      expect(String(error)).toContain(missing);
      expect(existsSync(stateDir)).toBe(false);
    });
  });

  describe("checkNamedFiles", () => {
    test("accepts valid files, an empty token file, and a program in PATH", () => {
      file("price", "#!/bin/sh\necho 1\n", 0o700);
      const settings = settingsOf({
        "consul-token-file": file("token", "\n"),
        "consul-ca-file": ca.caFile,
        "beacon-ca-file": ca.caFile,
        "beacon-cert-file": certFile,
        "beacon-key-file": keyFile,
        "beacon-price-script": "price",
        "job-templates": folder,
      });
      expect(() => checkNamedFiles(settings, folder)).not.toThrow();
      expect(() => checkNamedFiles(settings, "/nowhere")).toThrow("--beacon-price-script: price: does not exist");
    });

    test("refuses a price script that is not executable", () => {
      for (const path of [file("plain", "echo 1\n"), folder])
        expect(() => checkNamedFiles(settingsOf({ "beacon-price-script": path }), "")).toThrow("is not a program");
    });

    test("explains that a price script cannot have arguments", () => {
      const settings = settingsOf({ "beacon-price-script": "/bin/echo 1" });
      expect(() => checkNamedFiles(settings, "")).toThrow("Arguments are not possible");
    });
  });

  describe("checkAllowList", () => {
    test("accepts only a list that an operator signed", () => {
      const list = { datacenter: "dc1", serial: 2, issuedAtMs: NOW_MS, nodes: [] };
      const opened = verifyStatement(ALLOW_LIST, signRecord(ALLOW_LIST, list, identity(200)));
      if (!opened.ok) throw new Error(opened.detail);
      const path = file("op.list", allowListDocument(opened.signed));
      const operators = new Set([keyHex(200)]);
      expect(() => checkAllowList(path, operators)).not.toThrow();
      expect(() => checkAllowList(path, new Set([keyHex(201)]))).toThrow(`is signed with the key ${keyHex(200)}`);
      for (const content of ["", "{}"])
        expect(() => checkAllowList(file("bad.list", content), operators)).toThrow("is not a signed allow-list");
    });
  });
});
