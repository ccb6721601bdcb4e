import { resolveControllerSettings, resolveSettings } from "../../../../src/settings.js";

const HOST = { flags: {}, env: {}, hostname: "n1", isRoot: true };

describe("resolveControllerSettings", () => {
  test("shares neither a directory nor a port with a sidecar that has its defaults", () => {
    expect(resolveControllerSettings(HOST)).toMatchObject({
      stateDir: `${resolveSettings(HOST).stateDir}-controller`,
      grpcBind: { host: "127.0.0.1", port: 0 },
      httpBind: { host: "127.0.0.1", port: 0 },
      probeBind: null,
    });
  });

  test("ignores the settings of a node from every source, even if they are invalid", () => {
    const settings = resolveControllerSettings({
      ...HOST,
      flags: { "probe-bind-addr": "0.0.0.0:8862", "enable-placement": false, "nomad-metadata": true },
      env: { IBRL_HEALTH_BIND_ADDR: "127.0.0.1:8002", IBRL_TLS_CERT_FILE: "/none.pem", IBRL_PROBE_PEERS: "many" },
      file: { path: "c.json", content: { "beacon-price-script": "/none", "probe-key-file": "/none" } },
    });
    const { places: _, ...plain } = resolveControllerSettings(HOST);
    expect(settings).toMatchObject({ ...plain, placement: { placer: true } });
  });

  test("keeps the settings of placement, trust, the agents and its own ports", () => {
    const env = {
      IBRL_NOMAD_POLICIES: "cost-optimized,*",
      IBRL_TRUST_MODE: "open",
      IBRL_STATE_DIR: "/alloc/data",
      IBRL_HTTP_BIND_ADDR: "127.0.0.1:23456",
      IBRL_PRIVATE_READS: "true",
      NOMAD_TOKEN: "secret",
    };
    expect(resolveControllerSettings({ ...HOST, env })).toMatchObject({
      placement: { rankedPolicies: ["cost-optimized", "*"] },
      trustMode: "open",
      hasPrivateReads: true,
      stateDir: "/alloc/data",
      httpBind: { port: 23_456 },
      nomadEnv: { NOMAD_TOKEN: "secret" },
    });
  });

  test("refuses an unknown key of the file", () => {
    const file = { path: "c.json", content: { "nomad-policy": "x" } };
    expect(() => resolveControllerSettings({ ...HOST, file })).toThrow("unknown setting");
  });
});
