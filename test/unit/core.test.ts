/** Runs the core of a controller without Consul, on a clock that the test advances. */
import { once } from "node:events";
import { copyFileSync, readdirSync } from "node:fs";
import { createServer } from "node:https";
import type { AddressInfo } from "node:net";
import type { TLSSocket } from "node:tls";
import { pino } from "pino";
import { createCore } from "../../src/core.js";
import { createRuntime } from "../../src/runtime/runtime.js";
import { resolveControllerSettings } from "../../src/settings.js";
import { HISTORY_FILE } from "../../src/sidecar/probe/links/history-file.js";
import { HISTORY_STEP_MS } from "../../src/sidecar/probe/links/link-history.js";
import { TestCa } from "../harness/certificates.js";
import { cleanupsAfterEach } from "../harness/cleanups.js";
import { missing, testUnless } from "../harness/needs.js";
import { tempDir } from "../harness/temp-dir.js";
import { VirtualTime } from "../harness/virtual-time.js";

const cleanups = cleanupsAfterEach();

async function startCore(nomadEnv: Record<string, string> = {}) {
  const stateDir = tempDir("ibrl-core-");
  const absent = `unix://${stateDir}/absent`;
  const env = { CONSUL_HTTP_ADDR: absent, NOMAD_ADDR: absent, ...nomadEnv };
  const settings = resolveControllerSettings({ flags: { "state-dir": stateDir }, env, hostname: "a", isRoot: false });
  const time = new VirtualTime(Date.UTC(2026, 0, 2, 3));
  const runtime = { ...createRuntime(pino({ enabled: false }), async () => undefined), clock: time };
  const stop = new AbortController();
  const core = await createCore(settings, runtime, stop.signal);
  await new Promise<void>((started, failed) => {
    const running = core.run([{ loops: { start: async () => started() } }]).catch(failed);
    cleanups.push(() => {
      stop.abort();
      return running;
    });
  });
  return { core, time, stateDir };
}

describe("createCore", () => {
  test("keeps a controller's link history in memory only", async () => {
    const { core, time, stateDir } = await startCore();
    await time.pass(HISTORY_STEP_MS);
    expect(core.probe.history.all().steps.filter((step) => step > 0)).toHaveLength(1);
    expect(readdirSync(stateDir)).not.toContain(HISTORY_FILE);
  });

  testUnless(missing("openssl"))("presents a renewed certificate to Nomad once its key is there too", async () => {
    const authority = new TestCa(tempDir("ibrl-renewal-"), "ca");
    const used = authority.issue("DNS:old");
    const next = authority.issue("DNS:new");
    const presented: (string | undefined)[] = [];
    const tls = { ...authority.issue("IP:127.0.0.1"), ca: authority.ca, requestCert: true };
    const server = createServer(tls, (request, response) => {
      presented.push((request.socket as TLSSocket).getPeerCertificate().subjectaltname);
      response.end("[]");
    });
    await once(server.listen(0, "127.0.0.1"), "listening");
    cleanups.push(() => server.close());
    const { core, time } = await startCore({
      NOMAD_ADDR: `https://127.0.0.1:${(server.address() as AddressInfo).port}`,
      NOMAD_CACERT: authority.caFile,
      NOMAD_CLIENT_CERT: used.certFile,
      NOMAD_CLIENT_KEY: used.keyFile,
    });

    for (const file of ["certFile", "keyFile"] as const) {
      copyFileSync(next[file], used[file]);
      await time.pass(61_000);
      await core.agents.nomad.clients();
    }
    expect(presented).toEqual(["DNS:old", "DNS:new"]);
  });
});
