/** Tests the version-dependent configuration of a secured Consul, which refuses to start with an unknown key. */
import { dnsTokenConfigKey } from "../../harness/consul-security.js";

describe("dnsTokenConfigKey", () => {
  test("returns `dns` from Consul 1.17 on, and `default` before", () => {
    expect(["1.9.0", "1.16.1", "1.17.0", "1.20.6", "1.20.6+ent", "2.0.0"].map(dnsTokenConfigKey)).toEqual([
      "default",
      "default",
      "dns",
      "dns",
      "dns",
      "dns",
    ]);
  });
});
