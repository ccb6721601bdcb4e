import { X509Certificate } from "node:crypto";
import { DAY_MS } from "../../../../src/base/text/time-text.js";
import { FILE_ITEMS, variableOf } from "../../../../src/cli/install/plan/settings.js";
import { storedCertificates } from "../../../../src/features/watchdog/stored-certificates.js";
import { TestCa } from "../../../harness/certificates.js";
import { installed, planned } from "../../../harness/install-plans.js";
import { missing, testUnless } from "../../../harness/needs.js";
import { tempDir } from "../../../harness/temp-dir.js";

const withOpenSsl = testUnless(missing("openssl"));
const issue = (days: number) => new TestCa(tempDir("ibrl-expiry-"), "ca").issueFor(days, ["DNS:client"]);
const pemFor = (days: number) => issue(days).cert.toString();
const expiryOf = (pem: string) => Date.parse(new X509Certificate(pem).validTo);
const stored = (files: Record<string, string>) => storedCertificates((variable) => files[variable]);

describe("storedCertificates", () => {
  withOpenSsl("warns two weeks ahead, or in the last third of a short life", () => {
    const found = stored({ CONSUL_CLIENT_CERT: pemFor(365), NOMAD_CLIENT_CERT: pemFor(9) });
    expect(found.map(({ expiresAtMs, warnsAtMs }) => Math.round((expiresAtMs - warnsAtMs) / DAY_MS))).toEqual([3, 14]);
  });

  withOpenSsl("counts a chain by its first certificate to expire, and a CA file by its last", () => {
    const [first, last] = [pemFor(2), pemFor(800)];
    const bundle = `${pemFor(40)}${last}${first}-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n`;
    expect(stored({ CONSUL_CACERT: bundle, IBRL_TLS_CERT_FILE: bundle })).toMatchObject([
      { variable: "IBRL_TLS_CERT_FILE", expiresAtMs: expiryOf(first) },
      { variable: "CONSUL_CACERT", expiresAtMs: expiryOf(last) },
    ]);
  });

  withOpenSsl("covers each certificate that an install can store, and names only settings that exist", () => {
    const pem = pemFor(30);
    const found = storedCertificates(() => pem);
    const storable = Object.entries(FILE_ITEMS).flatMap(([variable, item]) =>
      /_(ca|cert)$/.test(item) ? variable : [],
    );
    expect(found.map(({ variable }) => variable).sort()).toEqual(storable.sort());
    for (const { variable, flags } of found.filter((one) => one.flags.startsWith("--set")))
      expect(flags.match(/[\w-]+(?==FILE)/g)?.map(variableOf)).toContain(variable);
  });

  withOpenSsl("the plan of a later install shows the expiry, and names the flags once it is near", () => {
    const { cert, certFile, keyFile } = issue(90);
    const cluster = installed({}, { set: { "consul-client-cert": certFile, "consul-client-key": keyFile } });
    const expiresAtMs = expiryOf(cert.toString());
    const textAt = (days: number) => planned(cluster, { details: { nowMs: expiresAtMs + days * DAY_MS } }).text;
    expect(textAt(-15)).toContain(`for Consul expires on ${new Date(expiresAtMs).toISOString().slice(0, 10)} at`);
    expect(textAt(-15)).not.toContain("--client-consul-cert");
    expect(textAt(-13)).toContain("Replace it with --client-consul-cert FILE --client-consul-key FILE.");
    expect(textAt(1)).toContain("for Consul expired on");
  });
});
