import { findSites } from "../../../../../src/features/steering/sites/site-latencies.js";
import { findZoneAttribute } from "../../../../../src/features/steering/sites/zone-attribute.js";

const [META, AWS, DATACENTER] = [
  "${meta.zone}",
  "${attr.platform.aws.placement.availability-zone}",
  "${node.datacenter}",
];
/** A node's name begins with its real zone. */
const NODES = ["a1", "a2", "b1", "b2"];
const LINKS = NODES.flatMap((a, i) =>
  NODES.slice(i + 1).map((b) => ({ a, b, rttUs: 600, minUs: a[0] === b[0] ? 100 : 500 })),
);

describe("findZoneAttribute", () => {
  // Each text has one character for each node.
  test.each<[string, string, Record<string, string>, string | undefined]>([
    ["a cloud with one datacenter", "aabb", { [AWS]: "aabb", [DATACENTER]: "dddd" }, AWS],
    ["labels in Nomad", "aabb", { [META]: "aabb", [DATACENTER]: "wxwx" }, META],
    ["labels that only Consul has", "aabb", { [DATACENTER]: "dddd" }, undefined],
    ["labels in Consul, and datacenters of other names", "aabb", { [DATACENTER]: "1122" }, DATACENTER],
    ["labels in Consul, and datacenters that are roles", "aabb", { [DATACENTER]: "wxwx" }, undefined],
    ["a label that one client lacks", "aabb", { [META]: "aab", [DATACENTER]: "dddd" }, undefined],
    ["a single zone", "aaaa", { [META]: "aaaa", [DATACENTER]: "dddd" }, undefined],
    ["unlabelled datacenters that are zones", "", { [DATACENTER]: "1122" }, DATACENTER],
    ["unlabelled datacenters that are roles", "", { [DATACENTER]: "wxwx" }, undefined],
  ])("judges %s", (_, labels, values, expected) => {
    const valuesOf = (id: string) => (attribute: string) => values[attribute]?.[NODES.indexOf(id)];
    const zones = new Map(NODES.map((node, i) => [node, labels[i] ?? valuesOf(node)(DATACENTER)]));
    const sites = findSites({ links: LINKS, zones, labelled: new Set(labels === "" ? [] : NODES), atMs: 0 });
    const clients = NODES.map((id) => ({
      id,
      node: id,
      pool: "",
      datacenter: "",
      isSchedulable: true,
      ranks: new Map(),
    }));
    expect(findZoneAttribute(clients, { sites, valuesOf })).toBe(expected);
  });
});
