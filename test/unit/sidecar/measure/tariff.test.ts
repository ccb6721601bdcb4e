import { type Price, type Prices, trafficPrice } from "../../../../src/beacon/records/prices.js";
import { resolveSettings } from "../../../../src/settings.js";
import { parsePrice } from "../../../../src/sidecar/measure/price.js";
import { parseTariff } from "../../../../src/sidecar/measure/tariff.js";
import { tariffFlags } from "../../../harness/tariffs.js";

const parse = (beaconPriceTo: string, beaconPriceFrom = "", beaconRanges = "") =>
  parseTariff({ beaconPriceTo, beaconPriceFrom, beaconRanges });

describe("parseTariff", () => {
  test("reads prices by destination, by range and for incoming bytes", () => {
    expect(parse("").prices).toEqual({});
    expect(parse("same-zone = 0, internet=$0.09,").prices).toEqual({ "same-zone": 0, internet: 90_000 });
    expect(parse("db=20/TB,10.1.2.3=0", "0", "db=fd00::/64, other-datacenter=10.9.0.0/16")).toEqual({
      prices: {
        ranges: [
          { name: "db", microUsdPerGb: 20_000 },
          { name: "10.1.2.3", microUsdPerGb: 0 },
        ],
        incoming: [{ name: "all", microUsdPerGb: 0 }],
      },
      addressRanges: [
        { name: "db", address: "fd00::", prefixLength: 64 },
        { name: "other-datacenter", address: "10.9.0.0", prefixLength: 16 },
        { name: "10.1.2.3", address: "10.1.2.3", prefixLength: 32 },
      ],
    });
  });

  test.each<[Parameters<typeof parse>, string]>([
    [["internet"], '"internet" has no valid price'],
    [["internet:0.09"], "Put = between"],
    [["same-zone=0;internet=0.09"], "with commas"],
    [["same-zone=0 internet=0.09"], "with commas"],
    [["internet=0.09=1"], '"internet=0.09=1" has no valid price'],
    [["same-zone=0,internet=0,09"], '"internet=0,09" has a comma in the price. Write 0.09'],
    [["mars=1"], "is not DESTINATION=PRICE"],
    [["10.0.0.0/33=1"], "is not DESTINATION=PRICE"],
    [["internet=-1"], "has no valid price"],
    [["internet=1,internet=2"], "internet has two prices"],
    [[Array.from({ length: 33 }, (_, i) => `10.0.0.${i}=1`).join()], "more than 32 prices"],
    [["", "10.0.0.0/8=0"], "the range 10.0.0.0/8 has no price"],
    [["", "", "db=10.0.0.0/8"], "the range db has no price"],
    [["", "", "db=db.example.com"], "is not NAME=RANGE"],
    [["", "", "unknown=10.0.0.0/8"], "is reserved"],
    [["", "", "region:eu=10.0.0.0/8"], "the range eu has no price"],
    [["", "", "region:=10.0.0.0/8"], "is not NAME=RANGE"],
    [["", "", "region:internet=10.0.0.0/8"], "is reserved"],
    [["", "", "region:eu=10.1.0.0/16,eu=10.2.0.0/16"], "both a region and a plain range"],
    [["", "", "a=10.0.0.0/8,b=10.0.0.0/8"], "has two names"],
  ])("refuses %j: %s", (texts, why) => {
    expect(() => parse(...texts)).toThrow(why);
  });

  test.each<[string, Price, Prices, Price]>([
    ["only a base price", { priceMicroUsdPerGb: 90_000 }, {}, { priceMicroUsdPerGb: 0 }],
    ["a price for uploads", { priceMicroUsdPerGb: 10_000 }, { internet: 120_000 }, { priceMicroUsdPerGb: 0 }],
    ["a price for downloads", {}, { incoming: [{ name: "internet", microUsdPerGb: 7 }] }, { priceMicroUsdPerGb: 7 }],
    [
      "a price for all incoming bytes",
      {},
      { incoming: [{ name: "all", microUsdPerGb: 5 }] },
      { priceMicroUsdPerGb: 5 },
    ],
    ["no price", { priceMicroUsdPerGb: 1, isDefaultPrice: true }, {}, { priceMicroUsdPerGb: 0, isDefaultPrice: true }],
  ])("prices a download from the internet on a node with %s", (_, base, prices, expected) => {
    const node = { beacon: { record: base }, state: { record: { prices } } };
    expect(trafficPrice(node, { to: "internet" }, "in")).toEqual(expected);
  });

  test.each([
    ["AWS", { out: [0, 9_313, 83_819], in: [0, 9_313, 0] }],
    ["Google Cloud", { out: [0, 9_313, 111_759], in: [0, 0, 0] }],
    ["Hetzner", { out: [0, 0, 1_091], in: [0, 0, 0] }],
  ] as const)("prices the zone, another zone and the internet by the manual's line for %s", (provider, expected) => {
    const flags = Object.fromEntries(
      tariffFlags(provider).map((flag) => flag.slice(2).split(/=(.*)/) as [string, string]),
    );
    const settings = resolveSettings({ flags, env: {}, hostname: "h", isRoot: false });
    const node = {
      beacon: { record: { priceMicroUsdPerGb: parsePrice("p", settings.beaconPrice) } },
      state: { record: parseTariff(settings) },
    };
    const prices = (direction: "in" | "out") =>
      (["same-zone", "other-zone", "internet"] as const).map(
        (to) => trafficPrice(node, { to }, direction).priceMicroUsdPerGb,
      );
    expect({ out: prices("out"), in: prices("in") }).toEqual(expected);
  });
});
