/** Tests nomad/routing/tcp-proxy.mjs without a cluster. test/integration/measuring.test.ts sends requests through it. */
import { spawnSync } from "node:child_process";
import { join } from "node:path";
import { builtProject, plainEnvironment } from "../harness/built-cli.js";

test("the example proxy ends with the error of its command", () => {
  const root = builtProject();
  const env = plainEnvironment({
    CONSUL_HTTP_ADDR: "127.0.0.1:1",
    HYPERCORE: `${process.execPath} ${join(root, "bin/run.js")}`,
  });
  const args = [join(root, "nomad/routing/tcp-proxy.mjs"), "127.0.0.1:0", "web", "low-latency", "--consul"];
  const { status, stderr } = spawnSync(process.execPath, args, { env, encoding: "utf8", timeout: 120_000 });
  expect(stderr).toContain("cannot reach Consul at http://127.0.0.1:1");
  expect(status).toBe(1);
});
