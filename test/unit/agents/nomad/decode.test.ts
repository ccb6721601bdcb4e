/** Tests the decoding of Nomad's responses in cases that a local test cluster does not produce. */
import { ShapeError } from "../../../../src/agents/json.js";
import {
  decodeCapacities,
  decodeHasPendingEvaluation,
  decodeIndexHeader,
  decodeNode,
  decodePlan,
  taskState,
} from "../../../../src/agents/nomad/decode.js";

const NODE = { ID: "n1", Name: "n1", Status: "ready", SchedulingEligibility: "eligible", StatusUpdatedAt: 1 };
const resources = (CpuShares: number, MemoryMB: number) => ({ Cpu: { CpuShares }, Memory: { MemoryMB } });

describe("decodeCapacities", () => {
  test("subtracts a node's reserved resources, and omits nodes that cannot be scheduled on", () => {
    const node = { ...NODE, NodeResources: resources(4_000, 8_000) };
    const nodes = [
      node,
      { ...node, ID: "n2", ReservedResources: resources(500, 1_000) },
      { ...node, ID: "draining", Drain: true },
      { ...node, ID: "down", Status: "down" },
      { ...node, ID: "ineligible", SchedulingEligibility: "ineligible" },
    ];
    expect(Object.fromEntries(decodeCapacities(nodes, () => {}))).toEqual({
      n1: { cpuMhz: 4_000, memoryMb: 8_000 },
      n2: { cpuMhz: 3_500, memoryMb: 7_000 },
    });
  });
});

describe("decodeNode", () => {
  test("takes the zone from the node's metadata, or else from the cloud provider", () => {
    const node = { ...NODE, Attributes: { "platform.gce.zone": "europe-west1-b" } };
    expect(decodeNode(node, "1").zone).toBe("europe-west1-b");
    expect(decodeNode({ ...node, Meta: { zone: "a" } }, "1").zone).toBe("a");
  });
});

describe("decodePlan", () => {
  const pinned = { "${node.unique.id} = n1": 2 };

  test.each([
    [{ ConstraintFiltered: { ...pinned, "missing drivers": 1 } }, ["missing drivers"]],
    [{ ConstraintFiltered: pinned, DimensionExhausted: { cpu: 1 } }, ["cpu exhausted"]],
    [{ ConstraintFiltered: pinned }, ["no node can run the job"]],
  ])("ignores the constraint on the node ID in %j", (metric, problems) => {
    expect(decodePlan({ FailedTGAllocs: { web: metric } }).problems).toEqual(problems);
  });
});

describe("decodeHasPendingEvaluation", () => {
  test("counts a pending evaluation, but not a blocked or complete one", () => {
    const processed = [{ Status: "complete" }, { Status: "blocked" }];
    expect(decodeHasPendingEvaluation(processed)).toBe(false);
    expect(decodeHasPendingEvaluation([...processed, { Status: "pending" }])).toBe(true);
  });
});

describe("taskState", () => {
  test.each(["yesterday", "9999-01-01T00:00:00Z"])("rejects the start time %j", (StartedAt) => {
    expect(() => taskState.read({ State: "running", Restarts: 0, StartedAt })).toThrow("StartedAt: is not a time");
  });
});

describe("decodeIndexHeader", () => {
  test.each([undefined, "", "-1"])("rejects %j", (header) => {
    expect(() => decodeIndexHeader(header)).toThrow(ShapeError);
  });
});
