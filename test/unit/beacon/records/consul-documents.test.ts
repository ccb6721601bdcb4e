import { labelMeta, latencyClass, serviceTags, usagePrefix } from "../../../../src/beacon/records/consul-documents.js";
import type { Beacon } from "../../../../src/beacon/records/record.js";
import { beacon } from "../../../harness/records.js";

describe("latencyClass", () => {
  test.each([
    [200_000, "latency-200ms"],
    [200_001, "latency-over"],
  ])("puts %d µs into the class %s", (us, expected) => {
    expect(latencyClass(beacon({ latency: { us, source: "measured" } }))).toBe(expected);
  });
});

describe("labelMeta", () => {
  test("has the network's state, the zone and each latency limit that is met", () => {
    expect(labelMeta({ latency: { us: 50_001 } } as Beacon, "degraded", "eu-west-1a")).toEqual({
      "ibrl-network": "degraded",
      "ibrl-zone": "eu-west-1a",
      "ibrl-under-100ms": "true",
      "ibrl-under-200ms": "true",
    });
  });

  test("omits unknown values, and a zone for which Consul would refuse the service", () => {
    expect(labelMeta({} as Beacon, undefined, "ü".repeat(257))).toEqual({});
  });
});

describe("serviceTags", () => {
  test("begins with the network's state and the latency class", () => {
    const far = beacon({ latency: { us: 50_001, source: "measured" }, capabilities: ["vm"] });
    expect(serviceTags(far, "degraded").join()).toBe(
      "network-degraded,latency-100ms,signed,vm,under-100ms,under-200ms",
    );
    expect(serviceTags(far)[0]).toBe("latency-100ms");
  });

  test.each([
    [0, ["free-10mbit", "free-100mbit"]],
    [1, ["free-10mbit"]],
    [90_001, []],
  ])("tags the bandwidth that remains of 100 Mbit/s after reserving %d kbit/s", (bandwidthPromisedKbit, expected) => {
    const tags = serviceTags(
      beacon({ bandwidthLimitKbit: 1_000_000, bandwidthUsedKbit: 900_000, bandwidthPromisedKbit }),
    );
    expect(tags.filter((tag) => tag.startsWith("free-"))).toEqual(expected);
  });
});

describe("usagePrefix", () => {
  test("ends with a slash, so that it does not match a longer name", () => {
    expect([usagePrefix("dc1"), usagePrefix("dc1", "n1")]).toEqual(["ibrl/v1/usage/dc1/", "ibrl/v1/usage/dc1/n1/"]);
  });
});
