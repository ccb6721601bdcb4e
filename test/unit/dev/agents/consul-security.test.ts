/** What a secured local Consul is told, by its version: it does not start with a key that it does not know. */
import { dnsTokenKey } from "../../../../src/dev/agents/consul-security.js";

test("the token of DNS has a key of its own from Consul 1.17 on", () => {
  expect(["1.9.0", "1.16.1", "1.17.0", "1.20.6", "1.20.6+ent", "2.0.0"].map(dnsTokenKey)).toEqual([
    "default",
    "default",
    "dns",
    "dns",
    "dns",
    "dns",
  ]);
});
