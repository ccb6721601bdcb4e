import { staleSidecarRefusals } from "../../../../src/cli/install/plan/stale-sidecars.js";

const CHECKS: Record<string, boolean> = { healthy: true, ended: false };
const nomad = { hasChecks: async (id: string) => CHECKS[id] ?? Promise.reject(new Error("no path to node")) };
const clients = [
  { id: "a", name: "web-7", isReady: true },
  { id: "b", name: "web-8", isReady: true },
  { id: "down", name: "web-9", isReady: false },
];
const on = (clientId: string, id: string, more = {}) => ({
  id,
  clientId,
  isWanted: true,
  isTaskRunning: true,
  ...more,
});
const refusals = (allocations: object[], ownsSidecarJob = true) =>
  staleSidecarRefusals(nomad, { ownsSidecarJob, allocations, clients } as never);

describe("staleSidecarRefusals", () => {
  test.each([
    ["that the servers want", [on("a", "healthy"), on("b", "ended")]],
    ["beside its running successor", [on("b", "ended", { isWanted: false }), on("b", "healthy")]],
  ])("names the client of an ended sidecar %s, and the way out", async (_, allocations) => {
    expect((await refusals(allocations)).join("\n")).toMatch(/stopped on web-8,.*client\/gc.*restart the Nomad agent/s);
  });

  test.each([
    ["a running sidecar", [on("a", "healthy")]],
    ["a client that does not respond", [on("a", "unreachable")]],
    ["a client that is down", [on("down", "ended")]],
    ["a task that has not started", [on("a", "ended", { isTaskRunning: false })]],
    [
      "a sidecar that is shutting down",
      [on("a", "ended", { isWanted: false }), on("a", "next", { isTaskRunning: false })],
    ],
  ])("accepts %s", async (_, allocations) => {
    expect(await refusals(allocations)).toEqual([]);
  });

  test("does not judge an operator's own job, which need not have a check", async () => {
    expect(await refusals([on("a", "ended")], false)).toEqual([]);
  });
});
