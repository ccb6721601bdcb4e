/** Tests the links that a node keeps in addition to its sampled peers, and the length of link windows. */
import { MIN_PROBES_TO_JUDGE_LINK } from "../../../../src/beacon/quality/peer-measurements.js";
import { ProbeWindow } from "../../../../src/beacon/quality/window.js";
import { slidingWindowLengths } from "../../../../src/sidecar/probe/probe-settings.js";
import { peerAddress, ProbingNode } from "../../../harness/probing-node.js";

describe("Probing", () => {
  let node: ProbingNode;
  afterEach(() => node.stop());
  const linked = () => node.probing.linked().map(({ peer }) => peer.name);

  test("links a Consul server to the other servers even if they were not sampled", async () => {
    node = new ProbingNode(12, 2);
    await node.pass(10_000);
    const drawn = linked();
    const others = [1, 2, 3, 4].filter((n) => !drawn.includes(`node-${n}`)).slice(0, 2);
    node.setServers(...others);
    await node.pass(20_000);
    expect(linked().sort()).toEqual([...drawn, ...others.map((n) => `node-${n}`)].sort());
  }, 60_000);

  test("keeps the link to a slow peer after resampling until the peer has recovered", async () => {
    node = new ProbingNode(12, 2);
    await node.pass(40_000);
    const before = linked();
    const [slow = "", other = ""] = before;
    node.slow.add(peerAddress(Number(slow.slice("node-".length))));
    await node.pass(30_000);
    // This is the sample of four hours later, in which all peers have changed.
    Object.defineProperty(node.peers, "samplingInput", {
      value: { ...node.peers.samplingInput, epoch: node.peers.samplingInput.epoch + 8 },
    });
    await node.pass(20_000);
    expect([linked().includes(slow), linked().includes(other), linked().length]).toEqual([true, false, 3]);
    node.slow.clear();
    await node.pass(45_000);
    expect(linked()).not.toContain(slow);
  }, 60_000);
});

describe("slidingWindowLengths", () => {
  test.each([50, 1_000, 20_000, 60_000])("gives a link that is probed every %i ms enough probes to be judged", (ms) => {
    const window = new ProbeWindow({ windowMs: slidingWindowLengths(ms, 30_000).linkWindowMs, reflector: "stateful" });
    for (let sequence = 0; sequence < 100; sequence += 1)
      window.add({ outcome: "lost", sequence, sentAtMs: sequence * ms });
    expect(window.summary(100 * ms).sent).toBeGreaterThanOrEqual(MIN_PROBES_TO_JUDGE_LINK);
  });
});
