import type { ListedFault } from "../../../../src/cli/faults/fault-list.js";
import { findFault } from "../../../../src/page/address/find-fault.js";

const AT_MS = 10_000_000;
const ITEM = { type: "fault", kind: "interruption", sinceMs: AT_MS, nodes: ["a", "c"] } as const;

const fault = (scope: ListedFault["scope"], nodes: string[], more: Partial<ListedFault> = {}) =>
  ({ kind: "loss", scope, nodes, links: 1, sinceMs: AT_MS + 20_000, untilMs: null, ...more }) as ListedFault;

describe("findFault", () => {
  test("prefers the fault itself, and then another at its place", () => {
    const itself = fault("link", ["c", "a"], { kind: "interruption", sinceMs: AT_MS - 90_000, untilMs: AT_MS });
    const [ofNode, ofLink] = [fault("host", ["c"], { sinceMs: AT_MS }), fault("link", ["a", "c"])];
    expect(findFault([ofNode, ofLink, itself], ITEM)).toBe(itself);
    expect(findFault([ofNode, ofLink], ITEM)).toBe(ofLink);
  });

  test.each([
    ["a node at one end", fault("host", ["c"])],
    ["a boundary with both ends", fault("boundary", ["a", "b", "c", "d"])],
    ["the whole cluster", fault("cluster", [], { links: 6 })],
  ])("opens the fault of %s, of which the link's has become a part", (_, whole) => {
    expect(findFault([whole], ITEM)).toBe(whole);
  });

  test.each([
    ["another link of one end", fault("link", ["a", "b"])],
    ["another node", fault("host", ["b"])],
    ["an earlier fault", fault("host", ["c"], { sinceMs: AT_MS - 60_000, untilMs: AT_MS - 1 })],
    ["a later fault", fault("host", ["c"], { sinceMs: AT_MS + 600_000 })],
    ["an outage of Consul", fault("cluster", [], { kind: "consul-no-leader", links: 0 })],
  ])("does not open %s", (_, other) => {
    expect(findFault([other], ITEM)).toBeUndefined();
  });
});
