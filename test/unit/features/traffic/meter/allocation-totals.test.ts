import { AllocationTotals } from "../../../../../src/features/traffic/meter/allocation-totals.js";

const entry = (id: string, bytesOut: number, marks = {}, confirmedBy = {}) => ({
  of: { allocation: { id, job: "web", namespace: "default", endpoints: [], ...marks }, ...confirmedBy },
  bytesIn: 0,
  bytesOut,
  meteredMs: 0,
});

describe("AllocationTotals", () => {
  test("sums the billed bytes, keeps a mark, and leaves an earlier snapshot as it was", () => {
    const totals = new AllocationTotals();
    totals.add([entry("a", 5, { partial: true }), entry("portless", 0, { portsOnly: true })], 2);
    const before = totals.snapshot();
    totals.add([entry("a", 7), entry("a", 7, {}, { peer: { key: "", node: "b" } })], 1);
    expect([...totals.snapshot()]).toEqual([["a", { bytesIn: 0, bytesOut: 12, meteredMs: 0, partial: true }]]);
    expect(before.get("a")?.bytesOut).toBe(5);
  });

  test("forgets the allocations that ended longest ago", () => {
    const totals = new AllocationTotals();
    for (let run = 0; run < 1_100; run++) totals.add([entry("service", 1), entry(String(run), 1)], 2);
    expect(["service", "0", "500"].map((id) => totals.snapshot().get(id)?.bytesOut)).toEqual([1_100, undefined, 1]);
  });
});
