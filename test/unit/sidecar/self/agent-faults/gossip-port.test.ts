import type { AgentSelf } from "../../../../../src/agents/consul/api.js";
import { GossipPort } from "../../../../../src/sidecar/self/agent-faults/gossip-port.js";
import { VirtualTime } from "../../../../harness/virtual-time.js";

/** Returns an agent whose sidecar has watched its open port for ten minutes. */
async function watchedAgent() {
  const clock = new VirtualTime(0);
  const agent = { address: "10.0.0.4", isClosed: false, responds: true, tests: 0 };
  const port = new GossipPort({
    clock,
    agent: () => ({ nodeName: "n4", address: agent.address }) as AgentSelf,
    consul: { members: () => (agent.responds ? Promise.resolve([]) : Promise.reject(new Error("refused"))) },
    isClosed: async () => {
      agent.tests += 1;
      return agent.isClosed;
    },
  });
  void port.run(new AbortController().signal);
  await clock.pass(600_000);
  const faultAfter = async (seconds: number) => {
    await clock.pass(seconds * 1_000);
    return port.fault;
  };
  return { agent, faultAfter };
}

describe("GossipPort", () => {
  test("tests an open port every 35 s", async () => {
    const { agent, faultAfter } = await watchedAgent();
    agent.tests = 0;
    expect(await faultAfter(350)).toBeUndefined();
    expect(agent.tests).toBe(10);
  });

  test.each([0, 20])("reports a port within 16 s if it closes %i s after a change of address", async (seconds) => {
    const { agent, faultAfter } = await watchedAgent();
    agent.address = "10.0.0.44";
    await faultAfter(seconds);
    agent.isClosed = true;
    expect(await faultAfter(9)).toBeUndefined();
    expect(await faultAfter(7)).toMatchObject({ cause: "gossip-stopped", node: "n4", address: "10.0.0.44" });
    agent.isClosed = false;
    expect(await faultAfter(5)).toBeUndefined();
  });

  test("reports a closed port at the old address only while the agent responds", async () => {
    const { agent, faultAfter } = await watchedAgent();
    Object.assign(agent, { isClosed: true, responds: false });
    expect(await faultAfter(120)).toBeUndefined();
    agent.responds = true;
    expect(await faultAfter(46)).toMatchObject({ cause: "gossip-stopped" });
  });
});
