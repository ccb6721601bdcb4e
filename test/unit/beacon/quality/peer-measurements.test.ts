import { withNetworkValues, withPeerMeasurements } from "../../../../src/beacon/quality/peer-measurements.js";
import type { NodeView } from "../../../../src/beacon/trust/node-view.js";
import { linkedView, linkReportAbout } from "../../../harness/links.js";
import { bareView, fullView } from "../../../harness/node-views.js";
import { mesh, signedState } from "../../../harness/observers.js";
import { NOW_MS } from "../../../harness/records.js";
import { rotation } from "../../../harness/rotations.js";

const views = (n: number, received = 64): NodeView[] =>
  mesh(n, () => ({ received })).map((state, i) =>
    fullView({ name: `node-${String(i + 1)}`, key: i + 1, view: { state, reputation: { score: 0.1, observers: 99 } } }),
  );

const scoredOf = (all: readonly NodeView[]): NodeView[] => withPeerMeasurements(all, 0);

describe("withPeerMeasurements", () => {
  test("replaces earlier scores with computed ones, and gives untrusted nodes none", () => {
    const [first, second, ...rest] = views(6) as [NodeView, NodeView, ...NodeView[]];
    const scored = scoredOf([
      { ...first, trust: "pin-conflict" },
      second,
      ...rest,
      bareView("node-9", { reputation: { score: 1, observers: 9 } }),
    ]);
    expect(scored.map(({ reputation }) => reputation?.score)).toEqual([undefined, 1, 1, 1, 1, 1, undefined]);
    expect(scoredOf(views(3)).map(({ reputation }) => reputation)).toEqual([undefined, undefined, undefined]);
  });

  test("keeps a node's score under its new key once the rotation is known", () => {
    const [first, ...rest] = views(4) as [NodeView, ...NodeView[]];
    const state = signedState(9, first.state?.record.links ?? [], { node: "node-1", epoch: 13 });
    const rotated = (more: Partial<NodeView>): NodeView[] => [
      fullView({ name: "node-1", key: 9, view: { state, ...more } }),
      ...rest,
    ];
    const scoreOfFirst = (of: readonly NodeView[]): NodeView["reputation"] => scoredOf(of)[0]?.reputation;
    expect(scoreOfFirst(rotated({}))).toBeUndefined();
    expect(scoreOfFirst(rotated({ rotations: [rotation(1, 9, 13, "node-1")] }))).toEqual({ score: 1, observers: 3 });
  });
});

describe("withNetworkValues", () => {
  test.each([
    ["counts total loss towards a live peer", {}, 1],
    ["ignores total loss towards a dead peer", { alive: false }, undefined],
  ])("%s", (_name, peerView, lossRatio) => {
    const nodes = [linkedView(1, [linkReportAbout(2, { received: 0 })]), linkedView(2, [], {}, peerView)];
    expect(withNetworkValues(nodes, NOW_MS)[0]?.network?.lossRatio).toBe(lossRatio);
  });

  test.each([
    [5, undefined],
    [25, 0],
  ])("does not give a lossy peer's loss to a node whose other links have %i probes", (sent, lossRatio) => {
    const lossy = { sent: 100, received: 80 };
    const nodes = [
      linkedView(1, [linkReportAbout(3, { sent, received: sent })]),
      linkedView(2, [linkReportAbout(1, lossy), linkReportAbout(3, lossy)]),
      linkedView(3, []),
    ];
    const [restarted, peer] = withNetworkValues(nodes, NOW_MS);
    expect([restarted?.network?.lossRatio, peer?.network?.lossRatio]).toEqual([lossRatio, expect.closeTo(0.2)]);
  });
});
