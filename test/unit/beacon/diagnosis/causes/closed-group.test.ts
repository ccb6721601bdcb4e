import { findClosedGroup, groupHintOf, groupWords } from "../../../../../src/beacon/diagnosis/causes/closed-group.js";
import { diagnoseCluster } from "../../../../../src/beacon/diagnosis/diagnosis.js";
import { findingText } from "../../../../../src/beacon/diagnosis/wording.js";
import { SimulatedNetwork } from "../../../../harness/simulated-network.js";

describe("diagnoseCluster: a security group that is tightened at run time", () => {
  test.each([
    [3, 2_500],
    [5, 1_200],
  ])(
    "blames no link or node if its rule reaches %i nodes %i ms apart",
    async (size, stepMs) => {
      const network = new SimulatedNetwork(size, 17);
      const { time } = network;
      network.hasOtherServers = true;
      network.impairment = ({ to }) => (time.monoMs() < 120_000 + to * stepMs ? 0 : undefined);
      await time.pass(120_000);
      const texts = new Set<string>();
      for (let seconds = 1; seconds <= 80; seconds += 1) {
        await time.pass(1_000);
        const [nodes, nowMs] = [network.views(), time.nowMs()];
        for (const finding of diagnoseCluster({ nodes, nowMs }).findings) texts.add(findingText(finding));
        // Consul can call a member failed before any outage is signed, and only the group overrules that.
        if (seconds === 45) expect(findClosedGroup(nodes, nowMs).size).toBe(size);
      }
      expect([...texts]).toEqual([`${size} nodes reach Consul's servers, but not each other.`]);
    },
    60_000,
  );
});

describe("groupWords", () => {
  test.each([
    ["dcba", "between a, b, c and d, open"],
    ["edcba", "between a, b, c and 2 more, open"],
  ])("names the group %s", (letters, text) => {
    expect(groupWords("no-answer", groupHintOf(new Set(letters))).cure).toContain(text);
  });
});
