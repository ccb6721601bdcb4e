import { latencyClass, serviceTags, usagePrefix } from "../../../../src/beacon/records/consul-documents.js";
import { beacon } from "../../../harness/records.js";

describe("latencyClass", () => {
  test.each([
    [200_000, "latency-200ms"],
    [200_001, "latency-over"],
  ])("puts %d µs into the class %s", (us, expected) => {
    expect(latencyClass(beacon({ latency: { us, source: "measured" } }))).toBe(expected);
  });
});

describe("serviceTags", () => {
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
