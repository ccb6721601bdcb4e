import { LossWindow } from "../../../../../src/beacon/diagnosis/detect/loss-window.js";

describe("LossWindow", () => {
  test.each([
    [true, 300, 20],
    [true, 400, 0],
    [false, 400, 20],
    [false, 650, 0],
  ])("forgets a loss of 2 %% sooner if its end is expected: %s, after %i replies", (expectsEnd, replies, lost) => {
    const window = new LossWindow(8_000);
    for (let i = 1; i <= 1_000 + replies; i += 1) {
      window.add(i <= 1_000 && i % 50 === 0, i);
      window.followChange(expectsEnd);
    }
    expect(window.lost).toBe(lost);
  });
});
