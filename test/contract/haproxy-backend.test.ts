/** Tests nomad/routing/haproxy-backend.sh on a real Consul agent. */
import { spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { projectRoot } from "../../src/runtime/project-root.js";
import { eventually } from "../harness/cluster.js";
import { registerWeb } from "../harness/haproxy.js";
import { missing, testUnless, toolPath } from "../harness/needs.js";
import { AGENT_START_TIMEOUT_MS, startOneAgent } from "./one-agent.js";

testUnless(missing("curl", "jq"))(
  "haproxy-backend.sh: reads Consul over a Unix socket, scales its weights, and names what it leaves out",
  async () => {
    const one = await startOneAgent(async ({ folder }) => ({
      addresses: { http: `127.0.0.1 unix://${join(folder, "http.sock")}` },
    }));
    const check = { TTL: "1h", Status: "warning" };
    const file = join(one.folder, "web.cfg");
    const script = spawn("sh", [join(projectRoot(), "nomad/routing/haproxy-backend.sh"), "web", file, "true"], {
      env: { PATH: toolPath(), CONSUL_HTTP_ADDR: `unix://${join(one.folder, "http.sock")}` },
      stdio: "ignore",
    });
    try {
      for (const [i, service] of [
        { Address: "127.0.0.1" },
        { Address: "127.0.0.1", Weights: { Passing: 1_024, Warning: 1 } },
        { Address: "127.0.0.1", Weights: { Passing: 512, Warning: 32 }, Check: check },
        { Address: "app_web_1.localhost", Weights: { Passing: 256, Warning: 1 } },
        { Address: "x\n  bind :1" },
      ].entries())
        await registerWeb(one.agent, { ID: `web-${i}`, Port: i + 1, ...service });
      await eventually(() =>
        expect(readFileSync(file, "utf8").trimEnd().split("\n").slice(3)).toEqual([
          "  server 127.0.0.1:1 127.0.0.1:1 check init-addr libc,none",
          "  server 127.0.0.1:2 127.0.0.1:2 check init-addr libc,none weight 256",
          "  server 127.0.0.1:3 127.0.0.1:3 check init-addr libc,none weight 8",
          "  server app_web_1.localhost:4 app_web_1.localhost:4 check init-addr libc,none weight 64",
          '  # Left out, because its address or port is invalid: "x\\n  bind :1:5"',
        ]),
      );
    } finally {
      script.kill();
      await one.stop();
    }
  },
  2 * AGENT_START_TIMEOUT_MS,
);
