import { LinkLoss } from "../../../../../src/sidecar/probe/scan/link-loss.js";

describe("LinkLoss", () => {
  test("halves its counts beyond 40,000 probes, and keeps their ratio", () => {
    const loss = new LinkLoss();
    loss.add(1_000, 2, 0);
    loss.concludeTrial([]);
    loss.add(39_000, 0, 0);
    expect(loss.counts).toEqual({ sent: 40_000, lost: 2, events: 2 });
    loss.add(2, 0, 0);
    expect(loss.counts).toEqual({ sent: 20_001, lost: 1, events: 1 });
  });
});
