import { execFileSync } from "node:child_process";
import { X509Certificate } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { type ConnectRoot, findRotation } from "../../../../src/agents/consul/connect-ca.js";
import { reportedFailures } from "../../../../src/beacon/diagnosis/summary/own-failures.js";
import { CaRotation } from "../../../../src/features/watchdog/ca-rotation.js";
import { certificateNotice } from "../../../../src/features/watchdog/certificate-notice.js";
import { manualClock } from "../../../harness/manual-clock.js";
import { missing, testUnless } from "../../../harness/needs.js";
import { tempDir } from "../../../harness/temp-dir.js";

const withOpenSsl = testUnless(missing("openssl"));
const { signal } = new AbortController();

/** Returns three successive roots of one name, and a CA of that name that has nothing to do with Connect. */
function authorities() {
  const cwd = tempDir("ibrl-connect-");
  const request = (flags: string) =>
    execFileSync("openssl", `req -x509 -subj /CN=consul ${flags}`.split(" "), { cwd, stdio: "pipe" }).toString();
  const create = (name: string, uri: string, previous?: string): ConnectRoot => {
    const pem = request(`-newkey ed25519 -nodes -keyout ${name}.key -days 3650 -addext subjectAltName=URI:${uri}`);
    writeFileSync(join(cwd, name), pem);
    const intermediatePems = previous
      ? [request(`-key ${name}.key -days 7 -CA ${previous} -CAkey ${previous}.key`)]
      : [];
    return { pem, isActive: true, intermediatePems };
  };
  return {
    first: create("first", "spiffe://4f1c.consul"),
    second: create("second", "spiffe://4f1c.consul", "first"),
    third: create("third", "spiffe://4f1c.consul", "second"),
    unrelated: create("unrelated", "spiffe://example.com").pem,
  };
}

function watcher(cas: string | undefined, address = "https://127.0.0.1:8501") {
  const clock = manualClock();
  const agent = { reads: 0, roots: undefined as ConnectRoot[] | undefined };
  const connectRoots = async () => {
    agent.reads += 1;
    return agent.roots ?? Promise.reject(new Error("No cluster leader"));
  };
  const rotation = new CaRotation({ consul: { address, connectRoots }, cas, clock });
  const noticeWith = async (roots: ConnectRoot[] | undefined) => {
    agent.roots = roots;
    for (const endMs = clock.ms + 180_000; clock.ms < endMs; clock.ms += 10_000)
      await rotation.update(signal).catch(() => {});
    return rotation.crossSigned && certificateNotice([rotation.crossSigned], clock.nowMs());
  };
  return { agent, noticeWith };
}

describe("CaRotation", () => {
  withOpenSsl("reports the cross-signed certificate's expiry, until a stored root is active", async () => {
    const { first, second, third, unrelated } = authorities();
    const { agent, noticeWith } = watcher(unrelated + first.pem);
    expect([await noticeWith([first]), agent.reads]).toEqual([undefined, 3]);
    const notice = await noticeWith([second]);
    expect(notice?.sinceMs).toBe(Date.parse(new X509Certificate(second.intermediatePems[0]!).validTo));
    expect(reportedFailures({ notices: [{ ...notice!, kind: "certificate-expiring" }] }, 0)).toMatchObject([
      { text: expect.stringContaining("Connect CA"), fix: "Run `hypercore install`." },
    ]);
    for (const roots of [[{ ...first, isActive: false }, second], undefined, [third]])
      expect(await noticeWith(roots)).toEqual(notice);
    expect(await noticeWith([first])).toBeUndefined();
  });

  withOpenSsl("is quiet if the file has the new root, or no root of Connect", async () => {
    const { first, second, unrelated } = authorities();
    for (const cas of [first.pem + second.pem, unrelated])
      expect(await watcher(cas).noticeWith([second])).toBeUndefined();
  });

  test("reads nothing without an install or TLS, and only once without Connect", async () => {
    const all = [watcher(undefined), watcher("", "http://127.0.0.1:8500"), watcher("")];
    for (const { noticeWith } of all) expect(await noticeWith([])).toBeUndefined();
    expect(all.map(({ agent }) => agent.reads)).toEqual([0, 0, 1]);
  });
});

withOpenSsl("findRotation: returns the active root after two rotations, but not for a file without Connect", () => {
  const { first, third, unrelated } = authorities();
  expect(findRotation(first.pem, [third])).toEqual({ rootPem: third.pem });
  expect(findRotation(unrelated, [third])).toBeUndefined();
});
