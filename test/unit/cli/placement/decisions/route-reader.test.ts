import { RouteReader } from "../../../../../src/cli/placement/decisions/route-reader.js";
import type { Target } from "../../../../../src/features/placement/targets/target.js";
import { evaluator } from "../../../../harness/candidates.js";
import { linkedView, linkReportAbout } from "../../../../harness/links.js";
import { manualClock } from "../../../../harness/manual-clock.js";
import { NOW_MS } from "../../../../harness/records.js";

function setUp() {
  const nodes = [linkedView(1, [linkReportAbout(2)]), linkedView(2, [linkReportAbout(1)])];
  const world = { isStopped: false, hasPrimary: true, port: 80, warnings: [] as string[], clock: manualClock(NOW_MS) };
  const missing: Target = { selector: "db", places: [], warnings: [], problem: "db has no instance." };
  const reader = new RouteReader({
    cluster: {
      policies: { spawn: evaluator({ rules: { links: [{ service: "db", max_latency_ms: 400 }] } }) },
      async read() {
        if (world.isStopped) throw new Error("no sidecar");
        const services = new Map([["db", world.hasPrimary ? [{ node: "node-1" }] : []]]);
        return { nodes, services, targets: world.hasPrimary ? [] : [missing] };
      },
    },
    instances: { read: async () => [{ node: "node-2", id: "web", address: "192.0.2.2", port: world.port }] },
    clock: world.clock,
    warn: (text) => world.warnings.push(text),
  });
  return { world, ports: async () => (await reader.read()).instances.map(({ port }) => port) };
}

describe("RouteReader", () => {
  test("follows a deployment a day after the sidecar has stopped, and warns once", async () => {
    const { world, ports } = setUp();
    expect(await ports()).toEqual([80]);
    world.isStopped = true;
    world.clock.ms = 86_400_000;
    expect(await ports()).toEqual([80]);
    world.port = 81;
    expect(await ports()).toEqual([81]);
    expect(world.warnings).toEqual([expect.stringContaining("no sidecar")]);
  });

  test("rejects if the first read fails", async () => {
    const { world, ports } = setUp();
    world.isStopped = true;
    await expect(ports()).rejects.toThrow("no sidecar");
  });

  test("warns once each time that the target goes missing", async () => {
    const { world, ports } = setUp();
    for (world.hasPrimary of [false, false, true, false]) expect(await ports()).toEqual([80]);
    const warnings = ["db has no instance.", expect.stringContaining("link to the target are not excluded")];
    expect(world.warnings).toEqual([...warnings, ...warnings]);
  });
});
