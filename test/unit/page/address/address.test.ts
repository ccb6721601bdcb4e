import { addressOf, parseAddress, type View } from "../../../../src/page/address/address.js";

describe("addressOf and parseAddress", () => {
  test.each<[string, View]>([
    ["", { tab: "nodes" }],
    ["#measure=loss&period=hour", { tab: "nodes", measure: "loss", period: "hour" }],
    ["#traffic", { tab: "traffic" }],
    ["#workloads&filter=shop%3Aweb%2Fapi%20a%2Cb", { tab: "workloads", filter: "shop:web/api a,b" }],
    ["#placement=near-pg", { tab: "placement", policy: "near-pg" }],
    ["#node=node-3", { tab: "nodes", item: { type: "node", name: "node-3" } }],
    ["#node=a%2Cb%26c%3D%2B%20d", { tab: "nodes", item: { type: "node", name: "a,b&c=+ d" } }],
    ["#policy=cheap&link=a,b", { tab: "policy", policy: "cheap", item: { type: "link", from: "a", to: "b" } }],
    ["#incident=3f9a1c07", { tab: "faults", item: { type: "incident", id: "3f9a1c07" } }],
    ["#nodes&incident=3f9a1c07", { tab: "nodes", item: { type: "incident", id: "3f9a1c07" } }],
    [
      "#fault=loss,1000,a,b",
      { tab: "faults", item: { type: "fault", kind: "loss", sinceMs: 1_000, nodes: ["a", "b"] } },
    ],
  ])("convert between %j and its view", (address, view) => {
    expect(addressOf(view)).toBe(address);
    expect(parseAddress(address)).toEqual(view);
  });

  test.each([
    ["#incident=3f9a1c07.", "#incident=3f9a1c07"],
    ["#placement,", "#placement"],
    ["#token=secret&traffic=secret", "#traffic"],
    ["#link=a", ""],
    ["#link=a%2Cb", "#link=a,b"],
    ["#link=a%2Cb,c", "#link=a%2Cb,c"],
    ["#fault=loss%2c1000%2ca", "#fault=loss,1000,a"],
    ["#measure=latency&period=year", ""],
    ["#fault=loss,99999999999999999999", ""],
    ["#node=100%", "#node=100%25"],
  ])("correct %j to %j", (typed, address) => {
    expect(addressOf(parseAddress(typed))).toBe(address);
  });
});
