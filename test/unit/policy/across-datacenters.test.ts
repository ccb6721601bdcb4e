import { type DatacenterNodes, decideAcrossDatacenters } from "../../../src/policy/across-datacenters.js";
import type { Candidate } from "../../../src/policy/evaluate/candidate.js";
import { evaluator } from "../../harness/candidates.js";
import { fullView } from "../../harness/node-views.js";
import { NOW_MS } from "../../harness/records.js";

/** The datacenters lie on a line, and `new` has no coordinate yet. */
const POSITIONS_US: Record<string, number> = { west: 0, middle: 12_000, east: 70_000 };
const distanceUs = (a: string, b: string) =>
  [a, b].includes("new") ? undefined : Math.abs(POSITIONS_US[a]! - POSITIONS_US[b]!);

const datacenters = ["west", "middle", "east", "new"].map((name, i): DatacenterNodes => {
  const beacon = { latency: { us: 500, source: "measured" }, sequence: 9_000 } as const;
  const { reputation: _, ...view } = fullView({ name: "host", key: i + 1, beacon });
  return {
    name,
    nodes: [{ ...view, datacenter: name }],
    services: new Map([["db", name === "east" ? [{ node: "host" }] : []]]),
  };
});

const rank = (policy: object, origin = "west") =>
  decideAcrossDatacenters({ datacenters, origin, distanceUs, policies: { spawn: evaluator(policy) }, nowMs: NOW_MS });
const valuesOf = async (ranking: ReturnType<typeof rank>, read: (one: Candidate) => unknown) =>
  (await ranking).table.candidates.map(read);

describe("decideAcrossDatacenters", () => {
  test.each([
    ["west", [500, 12_500, 70_500, undefined]],
    ["east", [70_500, 58_500, 500, undefined]],
  ])("adds the distance from %s to each latency", async (origin, latenciesUs) => {
    expect(await valuesOf(rank({}, origin), ({ latencyUs }) => latencyUs)).toEqual(latenciesUs);
    expect((await rank({}, origin)).best(1)[0]?.node).toBe(`host.${origin}`);
  });

  test.each([{ service: "db" }, { node: "host.east" }])("finds %j in its own datacenter only", async (target) => {
    const ranking = rank({ rules: { links: [{ ...target, max_latency_ms: 60 }] }, traffic: [{ ...target, share: 1 }] });
    expect(await valuesOf(ranking, ({ links }) => links[0]?.latencyUs)).toEqual([70_000, 58_000, 0, undefined]);
    expect(await valuesOf(ranking, (one) => one.priceMicroUsdPerGb === 0)).toEqual([false, false, true, false]);
  });

  test("requires no reputation of datacenters that are too small for one", async () => {
    expect((await rank({ rules: { min_reputation_score: 0.9 } })).count("eligible")).toBe(4);
  });
});
