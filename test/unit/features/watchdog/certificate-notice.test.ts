import { X509Certificate } from "node:crypto";
import { reportedFailures } from "../../../../src/beacon/diagnosis/summary/own-failures.js";
import { DAY_MS } from "../../../../src/base/text/time-text.js";
import { certificateNotice, readInstalledCertificates } from "../../../../src/features/watchdog/certificate-notice.js";
import { TestCa } from "../../../harness/certificates.js";
import { missing, testUnless } from "../../../harness/needs.js";
import { tempDir } from "../../../harness/temp-dir.js";

const withOpenSsl = testUnless(missing("openssl"));
const issue = (days: number) => new TestCa(tempDir("ibrl-expiry-"), "ca").issueFor(days, ["DNS:client"]);

describe("certificateNotice", () => {
  withOpenSsl("names the certificates that are due, the first expiry, and one command that replaces them", () => {
    const { cert, certFile } = issue(90);
    const certificates = readInstalledCertificates({
      NOMAD_META_install_id: "k3f9",
      CONSUL_CLIENT_CERT: certFile,
      CONSUL_CACERT: issue(95).certFile,
      NOMAD_CACERT: `${certFile}.absent`,
      NOMAD_CLIENT_CERT: "",
    });
    const expiry = new Date(new X509Certificate(cert).validTo);
    const noticeAt = (daysLeft: number) => certificateNotice(certificates, expiry.getTime() - daysLeft * DAY_MS);
    expect([noticeAt(15), noticeAt(13)?.count]).toEqual([undefined, 1]);
    expect(reportedFailures({ notices: [{ ...noticeAt(8)!, kind: "certificate-expiring" }] }, 0)).toMatchObject([
      {
        text: "2 certificates that IBRL uses must be renewed: the client certificate for Consul and the CA of Consul.",
        proof: expect.stringContaining(`stop working at ${expiry.toISOString().slice(0, 10)}`),
        fix: "Run `hypercore install --client-consul-cert FILE --client-consul-key FILE --client-consul-ca FILE`.",
      },
    ]);
  });

  withOpenSsl("ignores the files of a sidecar that no install runs", () => {
    expect(readInstalledCertificates({ CONSUL_CLIENT_CERT: issue(1).certFile })).toEqual([]);
  });
});
