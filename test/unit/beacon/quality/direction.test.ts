import * as fc from "fast-check";
import { lossDirection, type DirectionEvidence } from "../../../../src/beacon/quality/direction.js";

const got = (sequence: number, reflectorSequence: number): DirectionEvidence => ({
  sequence,
  lost: false,
  reflectorSequence,
});
const lost = (sequence: number): DirectionEvidence => ({ sequence, lost: true });

describe("lossDirection", () => {
  test("splits a gap into one forward and one backward loss", () => {
    expect(lossDirection([got(10, 7), lost(11), lost(12), got(13, 9)], "stateful")).toEqual({
      forwardLost: 1,
      backwardLost: 1,
      undetermined: 0,
    });
  });

  test("leaves a loss undetermined unless there is a reply before and after it", () => {
    expect(lossDirection([lost(0), got(1, 0), lost(2)], "stateful")).toEqual({
      forwardLost: 0,
      backwardLost: 0,
      undetermined: 2,
    });
    expect(lossDirection([lost(8), got(9, 8)], "stateful", 7)).toEqual({
      forwardLost: 1,
      backwardLost: 0,
      undetermined: 0,
    });
  });

  test("counts a late reply as backward loss", () => {
    expect(
      lossDirection([got(0, 0), lost(1), { sequence: 1, lost: false, reflectorSequence: 1 }, got(2, 2)], "stateful"),
    ).toEqual({ forwardLost: 0, backwardLost: 1, undetermined: 0 });
  });

  test("counts no extra loss if the reflector sent more replies than there were probes", () => {
    expect(lossDirection([got(0, 0), lost(1), got(2, 5)], "stateful")).toEqual({
      forwardLost: 0,
      backwardLost: 1,
      undetermined: 0,
    });
  });

  test("leaves a loss across a restart of the reflector undetermined", () => {
    expect(lossDirection([got(20, 20), lost(21), got(22, 0)], "stateful")).toMatchObject({ undetermined: 1 });
  });

  test("returns undefined for a stateless reflector, and in detect mode until the numbers differ", () => {
    const echo = [got(0, 0), lost(1), got(2, 2)];
    expect(lossDirection(echo, "stateless")).toBeUndefined();
    expect(lossDirection(echo, "detect")).toBeUndefined();
    expect(lossDirection([got(0, 0), lost(1), got(2, 1)], "detect")).toEqual({
      forwardLost: 1,
      backwardLost: 0,
      undetermined: 0,
    });
  });

  test("finds the true split for any pattern of losses, except after the last reply", async () => {
    const fates = fc.array(fc.constantFrom("back" as const, "forward" as const, "backward" as const), {
      maxLength: 100,
    });
    await fc.assert(
      fc.property(fates, (list) => {
        let reflected = 0;
        const evidence = [
          got(0, 0),
          ...list.map((fate, index): DirectionEvidence => {
            if (fate !== "forward") reflected += 1;
            return fate === "back" ? got(index + 1, reflected) : lost(index + 1);
          }),
        ];
        const bracketed = list.slice(0, list.lastIndexOf("back") + 1);
        const count = (fate: string): number => bracketed.filter((item) => item === fate).length;
        expect(lossDirection(evidence, "stateful")).toEqual({
          forwardLost: count("forward"),
          backwardLost: count("backward"),
          undetermined: list.length - bracketed.length,
        });
      }),
    );
  });
});
