import { addInterruption, faultsOfSeries } from "../../../../../src/beacon/diagnosis/detect/flapping.js";
import { peerFaultField } from "../../../../../src/beacon/records/codecs/link-codec.js";
import { type Behaviour, JudgingNode, START_MS } from "../../../../harness/judging-node.js";

const downAt =
  (...startsS: number[]): Behaviour =>
  (second) =>
    startsS.some((startS) => second >= startS && second < startS + 5) ? undefined : 1;

describe("flapping", () => {
  test.each([
    ["this node and then its peer", { b: downAt(100, 340), c: downAt(100), d: downAt(100, 580) }, [""]],
    ["the peer and then this node", { b: downAt(100, 340), c: downAt(340), d: downAt(340) }, [""]],
    ["one link twice", { b: downAt(100, 340), c: downAt(), d: downAt() }, ["", "flapping"]],
    ["this node twice", { b: downAt(100, 340), c: downAt(100, 340), d: downAt(100, 340) }, ["", "flapping"]],
    ["one link twice, with this node in between", { b: downAt(100, 200, 340), c: downAt(200) }, ["", "flapping"]],
    ["the only link twice", { b: downAt(100, 340) }, ["", "flapping"]],
  ])("judges interruptions of %s", (_name, peers, expected) => {
    const node = new JudgingNode(peers);
    node.everyS = 5;
    const states = node.states(700).map((state) => (state.includes("flapping") ? "flapping" : ""));
    expect(states.filter((state, i) => state !== states[i - 1])).toEqual(expected);
  });

  test("does not take runs of lost probes during a loss for flapping once the loss has ended", () => {
    const lostS = [100, 102, 104, 106, 120, 121, 122, 124, 140, 141, 142, 145];
    const node = new JudgingNode({ b: (second) => (lostS.includes(second) ? undefined : 1), c: downAt() });
    expect(node.states(400)).toEqual(["", "loss", ""]);
  });

  test("does not take a long run during a heavy loss and an earlier interruption for flapping", () => {
    const isLost = (second: number): boolean => second >= 400 && second < 600 && second % 5 === 0;
    const node = new JudgingNode({
      b: (second) => (isLost(second) ? undefined : downAt(100, 501)(second)),
      c: downAt(),
    });
    expect(node.states(800)).toEqual(["", "loss", ""]);
  });

  test("does not take runs of lost probes for flapping while new flows fail, which hides a loss", () => {
    const node = new JudgingNode({ b: downAt(100, 340), c: downAt() });
    node.scan = { faults: [{ what: "new-flows", sinceMs: START_MS }], tcpPasses: false };
    expect(node.states(400)).toEqual(["new-flows"]);
  });

  test("does not hold the fault longer if one lost probe precedes an interruption", () => {
    const down = downAt(100, 160, 220, 280);
    const node = new JudgingNode({ b: (second) => (second === 215 ? undefined : down(second)), c: downAt() });
    expect(node.pass(400).open()).toMatchObject([{ what: "flapping", interruptions: 4 }]);
    expect(node.pass(45).open()).toEqual([]);
  });

  test("does not hold the fault longer for one interruption that a restart has missed", () => {
    const node = new JudgingNode({ b: downAt(100, 160, 340, 400, 460, 520, 580), c: downAt() });
    node.everyS = 5;
    expect(node.pass(780).open()).toMatchObject([{ what: "flapping" }]);
    expect(node.pass(20).open()).toEqual([]);
    expect(node.faults()[0]).toMatchObject({ what: "flapping", sinceS: 100, untilS: 585 });
  });

  test("counts an interruption from before a restart", () => {
    const node = new JudgingNode({ b: downAt(100, 340), c: downAt() }).pass(200).restarted();
    expect(node.pass(200).open()).toMatchObject([{ what: "flapping", sinceS: 100, interruptions: 2 }]);
  });

  test.each([
    [20, 20_000_000],
    [62 * 60, 3_600_000_000],
    [30 * 3_600, 3_600_000_000],
  ])("gives a stall of %i s a valid fault", (seconds, rttUs) => {
    const untilMs = START_MS + seconds * 1_000;
    const series = addInterruption([], { cause: "stall", sinceMs: START_MS, untilMs, lost: 20, isOutage: true });
    const signed = faultsOfSeries(series, untilMs).map(
      (fault) => peerFaultField.read(peerFaultField.write({ peer: "b", fault })).fault,
    );
    expect(signed).toEqual([{ what: "host-stalled", sinceMs: START_MS, rttUs }]);
  });
});
