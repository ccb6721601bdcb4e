import { jest } from "@jest/globals";
import type { Member } from "../../../../../src/agents/consul/api.js";
import { type Prices, trafficPrice } from "../../../../../src/beacon/records/prices.js";
import { AddressBook } from "../../../../../src/features/traffic/meter/address-book.js";
import { type AddressRange, parseTariff } from "../../../../../src/sidecar/measure/tariff.js";
import { awsFlagsWithRanges } from "../../../../harness/tariffs.js";
import { row } from "../../../../harness/usage.js";
import { manualClock } from "../../../../harness/manual-clock.js";

const addressOf = (n: number) => `10.0.${n >> 8}.${n % 256}`;
const MEMBERS = Array.from({ length: 1_000 }, (_, n): Member => ({
  name: `n${n}`,
  address: addressOf(n),
  status: "alive",
}));
const ZONES: Record<string, string> = { n300: "c", n900: "c", n998: "a", n999: "b" };

function setUp(prices: Prices = { "same-zone": 0 }, ranges: AddressRange[] = []) {
  const clock = manualClock();
  const consul = {
    members: jest.fn(async () => MEMBERS),
    nodeEntry: jest.fn(async (node: string) => ({ nodeMeta: { zone: ZONES[node] } })),
    kvGet: async () => ({ value: null }),
  };
  const own = () => ({ node: "n0", zone: "a", prices });
  const book = new AddressBook({ consul: consul as never, clock, own, ranges });
  const locate = async (...others: string[]) => {
    await book.refresh([], ["172.26.64.1"]);
    await book.readZones(others);
    return others.map((other) => book.locate(other).to);
  };
  return { clock, consul, book, locate };
}

describe("AddressBook", () => {
  test.each([
    [addressOf(0), "same-node"],
    ["172.26.64.1", "same-node"],
    ["127.0.0.53", "same-node"],
    [addressOf(998), "same-zone"],
    [addressOf(999), "other-zone"],
    [addressOf(5), "unknown"],
    ["192.168.1.1", "unknown"],
    ["internet", "internet"],
  ])("locates %s as %s", async (other, to) => {
    expect(await setUp().locate(other)).toEqual([to]);
  });

  test.each([
    ["a public load balancer", "10.0.240.17", [0.09, 0]],
    ["S3", "52.217.4.1", [0, 0]],
    ["another zone", addressOf(999), [0.01, 0.01]],
  ])("with the manual's ranges for AWS, prices a GiB to and from %s", async (_, address, dollars) => {
    const flag = (name: string) =>
      awsFlagsWithRanges()
        .find((one) => one.startsWith(name))!
        .slice(name.length);
    const { prices, addressRanges } = parseTariff({
      beaconPriceTo: flag("--beacon-price-to="),
      beaconPriceFrom: flag("--beacon-price-from="),
      beaconRanges: flag("--beacon-ranges="),
    });
    const { book, locate } = setUp(prices, addressRanges);
    await locate(address);
    for (const [i, direction] of (["out", "in"] as const).entries()) {
      const { priceMicroUsdPerGb = NaN } = trafficPrice(
        { state: { record: { prices } } },
        book.locate(address),
        direction,
      );
      expect((priceMicroUsdPerGb * 2 ** 30) / 1e15).toBeCloseTo(dollars[i]!, 5);
    }
  });

  test("takes the longest matching range, unless the address is local or its zone has a price", async () => {
    const { book, locate } = setUp({ "other-zone": 9 }, [
      { name: "vpc", address: "10.0.0.0", prefixLength: 8 },
      { name: "other-datacenter", address: "10.9.0.0", prefixLength: 16 },
      { name: "storage", address: "2001:db8::", prefixLength: 32 },
    ]);
    book.addContainerSubnets(["10.200.0.1/24"]);
    expect(await locate(addressOf(999), addressOf(998), "10.9.1.1", "10.200.0.7")).toEqual([
      "other-zone",
      "range",
      "other-datacenter",
      "same-node",
    ]);
    expect(book.locate("2001:db8::5")).toEqual({ to: "range", range: "storage" });
  });

  test.each([
    ["a member of another region", addressOf(999), { to: "range", range: "east" }],
    ["a member of another region whose zone has this zone's name", addressOf(998), { to: "range", range: "east" }],
    ["a longer range within another region", addressOf(900), { to: "range", range: "db" }],
    ["a member of this region's second range", addressOf(300), { to: "other-zone" }],
    ["another address of this region", "10.0.200.1", { to: "unknown" }],
    ["a container bridge in another region's range", "172.26.64.1", { to: "same-node" }],
  ])("with the same regions on every node, locates %s", async (_, address, end) => {
    const { prices, addressRanges } = parseTariff({
      beaconPriceTo: "same-zone=0,other-zone=0.01,west=0.07,east=0.11,db=0.03",
      beaconPriceFrom: "",
      beaconRanges:
        "region:west=10.0.0.0/16,region:west=10.0.1.0/24,region:east=10.0.3.0/24,region:east=172.26.64.0/24," +
        `db=${addressOf(900)}`,
    });
    const { book, locate } = setUp(prices, addressRanges);
    await locate(address);
    expect(book.locate(address)).toMatchObject(end);
  });

  test("keeps the zone's price for a member in a range that is named like a destination", async () => {
    const ranges = [{ name: "other-datacenter", address: "10.0.0.0", prefixLength: 8 }];
    expect(await setUp({ "other-zone": 9 }, ranges).locate(addressOf(999))).toEqual(["other-zone"]);
  });

  test("needs no zone if no price depends on it", async () => {
    expect(await setUp({ internet: 9 }).locate(addressOf(5))).toEqual(["other-node"]);
  });

  test("asks once for each node with traffic, and keeps its zone while Consul is down", async () => {
    const { clock, consul, locate } = setUp();
    for (clock.ms of [0, 3_600_000]) await locate(addressOf(999));
    expect(consul.nodeEntry).toHaveBeenCalledTimes(1);
    clock.ms = 86_400_000;
    consul.members.mockRejectedValue(new Error("down"));
    consul.nodeEntry.mockRejectedValue(new Error("down"));
    expect(await locate(addressOf(999), addressOf(998))).toEqual(["other-zone", "unknown"]);
  });

  test("uses the zones of an earlier report, unless Consul has newer ones", async () => {
    const { book, locate } = setUp();
    const destinations = ["n5", "n999"].map((node) => ({
      to: "same-zone" as const,
      node,
      zone: "a",
      bytesIn: 1,
      bytesOut: 1,
    }));
    book.restoreZones({ rows: [row({ destinations })] });
    expect(await locate(addressOf(5), addressOf(999))).toEqual(["same-zone", "other-zone"]);
  });

  test("calls nothing the internet before it has read the members", async () => {
    const { consul, locate } = setUp();
    consul.members.mockRejectedValue(new Error("down"));
    expect(await locate("internet")).toEqual(["unknown"]);
  });

  test("gives an address to its live member, not to a departed one or to a peer that claims it", async () => {
    const { consul, book } = setUp();
    consul.members.mockResolvedValue([...MEMBERS, { name: "gone", address: addressOf(7), status: "left" }]);
    await book.refresh([{ key: "", node: "n8", address: addressOf(7) }], []);
    expect(book.locate(addressOf(7)).node).toBe("n7");
  });
});
