/**
 * Fakes the workload API of a sidecar without placement, for server tests. A test overrides the methods that it needs.
 */
import { PlacementError } from "../../src/features/placement/placement-error.js";
import type { Workloads } from "../../src/features/pinned-workloads/workloads.js";

export function someWorkloads(more: Partial<Workloads> = {}): Workloads {
  const refuse = (): Promise<never> =>
    Promise.reject(new PlacementError("not-a-placer", "this sidecar runs without --enable-placement"));
  return {
    spawn: refuse,
    stop: refuse,
    logs: refuse,
    status: async () => [],
    // oxlint-disable-next-line require-yield -- it refuses before it has anything
    follow: async function* () {
      await refuse();
    },
    ...more,
  };
}
