import { HandshakeWindow } from "../../../../../src/features/steering/hosts/handshake-window.js";

/** Returns the fault after a handshake every 4 s, of which those with these numbers needed a retransmission. */
function faultAfter(late: number[]) {
  const window = new HandshakeWindow(true);
  for (let i = 0; i <= Math.max(...late); i++)
    window.add({ atMs: 4_000 * i, ...(late.includes(i) ? { outcome: "late" } : { outcome: "answered", rttUs: 300 }) });
  return window.report()?.fault;
}

test.each([
  { late: [60, 64, 68, 72, 76], sinceMs: 240_000, lossRatio: 0.25 },
  { late: [10, 60, 64, 68, 72], sinceMs: 240_000, lossRatio: 0.25 },
  { late: [10, 30, 50, 70, 90], sinceMs: 200_000, lossRatio: 0.05 },
])("the late handshakes $late are a loss of $lossRatio since $sinceMs ms", ({ late, ...fault }) => {
  expect(faultAfter(late)).toEqual(fault);
});
