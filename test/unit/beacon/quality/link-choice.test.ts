/** The links that a node has beyond those that were drawn, and the windows of its links. */
import { SETTLED_PROBES } from "../../../../src/beacon/quality/judged.js";
import { ProbeWindow } from "../../../../src/beacon/quality/window.js";
import { windowsFor } from "../../../../src/sidecar/probe/probe-settings.js";
import { peerAddress, ProbingNode } from "../../../harness/probing-node.js";

describe("Probing", () => {
  let node: ProbingNode;
  afterEach(() => node.stop());
  const linked = () => node.probing.linked().map(({ peer }) => peer.name);

  test("a Consul server has a link with each other server, also if that one was not drawn", async () => {
    node = new ProbingNode(12, 2);
    await node.pass(10_000);
    const drawn = linked();
    const others = [1, 2, 3, 4].filter((n) => !drawn.includes(`node-${n}`)).slice(0, 2);
    node.serversAre(...others);
    await node.pass(20_000);
    expect(linked().sort()).toEqual([...drawn, ...others.map((n) => `node-${n}`)].sort());
  }, 60_000);

  test("the link with a slow peer outlasts a new draw, until the peer is as fast as usual", async () => {
    node = new ProbingNode(12, 2);
    await node.pass(40_000);
    const before = linked();
    const [slow = "", other = ""] = before;
    node.slow.add(peerAddress(Number(slow.slice("node-".length))));
    await node.pass(30_000);
    // This is the draw of four hours later, in which all rings are new.
    Object.defineProperty(node.peers, "draw", { value: { ...node.peers.draw, epoch: node.peers.draw.epoch + 8 } });
    await node.pass(20_000);
    expect([linked().includes(slow), linked().includes(other), linked().length]).toEqual([true, false, 3]);
    node.slow.clear();
    await node.pass(45_000);
    expect(linked()).not.toContain(slow);
  }, 60_000);
});

test.each([50, 1_000, 20_000, 60_000])(
  "windowsFor: a link that is probed each %i ms gets enough probes to be judged",
  (ms) => {
    const window = new ProbeWindow({ windowMs: windowsFor(ms, 30_000).linkWindowMs, reflector: "stateful" });
    for (let sequence = 0; sequence < 100; sequence += 1)
      window.add({ outcome: "lost", sequence, sentAtMs: sequence * ms });
    expect(window.summary(100 * ms).sent).toBeGreaterThanOrEqual(SETTLED_PROBES);
  },
);
