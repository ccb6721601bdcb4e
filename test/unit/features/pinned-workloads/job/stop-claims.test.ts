import { StopClaims } from "../../../../../src/features/pinned-workloads/job/stop-claims.js";
import { KvStore } from "../../../../harness/kv-store.js";
import { partialDeps } from "../../../../harness/selection.js";
import { manualClock } from "../../../../harness/manual-clock.js";

let consul: KvStore;
const clock = manualClock();
beforeEach(() => {
  consul = new KvStore();
  clock.ms = 1_000_000;
});

const sidecar = () => new StopClaims(partialDeps({ consul, clock, self: { nodeRef: { datacenter: "dc1" } } }));
const claim = (by: StopClaims, job: string, nomadNodeId = "client", takenMs: number[] = []) =>
  by.claim({ job, nomadNodeId }, 25_000, takenMs, new AbortController().signal);

describe("StopClaims", () => {
  test("spaces the timeouts that two sidecars claim at once, around those of existing allocations", async () => {
    const [one, two] = [sidecar(), sidecar()];
    const claimed = await Promise.all([one, two, one, two].map((by, i) => claim(by, `job-${i}`, "client", [31_000])));
    expect(claimed.toSorted((a, b) => a - b)).toEqual([25_000, 37_000, 43_000, 49_000]);
  });

  test("frees a timeout if its job goes to another client, if it is released, and after a minute", async () => {
    const by = sidecar();
    expect([await claim(by, "a"), await claim(by, "a", "other"), await claim(by, "b")]).toEqual([
      25_000, 25_000, 25_000,
    ]);
    await by.release("b");
    expect(await claim(by, "c")).toBe(25_000);
    clock.ms += 60_000;
    expect(await claim(by, "d")).toBe(25_000);
  });

  test("writes nothing to release a job without a claim", async () => {
    await sidecar().release("a");
    expect(consul.writes).toEqual([]);
  });
});
