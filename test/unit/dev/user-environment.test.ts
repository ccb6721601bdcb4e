import { withoutClusterVariables } from "../../../src/dev/cluster-nodes.js";
import { connectionVariables, OUTWARD_VARIABLES, sidecarSettings } from "../../../src/dev/user-environment.js";

const REAL_CLUSTER = {
  CONSUL_HTTP_ADDR: "consul.example:8501",
  CONSUL_HTTP_TOKEN: "secret",
  NOMAD_TOKEN: "secret",
  IBRL_GRPC_ADDR: "placer.example:8000",
  IBRL_TLS_CERT: "client.pem",
};

describe("sidecarSettings", () => {
  test("passes a setting, but no address or token", () => {
    const settings = { IBRL_PROBE_PEERS: "2" };
    expect(sidecarSettings({ ...REAL_CLUSTER, ...settings }, [])).toEqual({ settings, withheld: [] });
  });

  test.each(OUTWARD_VARIABLES)("passes %s only if it is allowed", (name) => {
    const env = { [name]: "value" };
    expect(sidecarSettings(env, [])).toEqual({ settings: {}, withheld: [name] });
    expect(sidecarSettings(env, [name])).toEqual({ settings: env, withheld: [] });
    expect(() => sidecarSettings({}, [name])).toThrow(`${name}, which is not set`);
  });
});

test("connectionVariables: names addresses and credentials, but not the choice of binaries", () => {
  const env = { ...REAL_CLUSTER, CONSUL_BIN: "/opt/consul", NOMAD_BIN: "/opt/nomad", IBRL_AGENTS: "path" };
  expect(connectionVariables(env)).toEqual(Object.keys(REAL_CLUSTER));
});

test("withoutClusterVariables: also keeps the agents from Vault and HashiCorp's cloud", () => {
  const env = { ...REAL_CLUSTER, VAULT_TOKEN: "secret", HCP_CLIENT_SECRET: "secret", PATH: "/bin" };
  expect(withoutClusterVariables(env)).toEqual({ PATH: "/bin" });
});
