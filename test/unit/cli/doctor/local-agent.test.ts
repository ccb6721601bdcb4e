import { ConsulError } from "../../../../src/agents/consul/api.js";
import { type LocalAgent, readAgent } from "../../../../src/cli/doctor/local-agent.js";

const timeOut = () => Promise.reject(new ConsulError("timeout", "agent.self", "no response"));

describe("readAgent, if the agent never describes itself", () => {
  test.each([
    ["knows no leader", async () => undefined, "sees no leader and hangs"],
    ["knows a leader", async () => "10.0.0.1:8300", "CPU, memory and disk"],
    ["is frozen", timeOut, "CPU, memory and disk"],
  ])("names the cause for an agent that %s", async (_, leaderAddress, text) => {
    const agent = { address: "http://127.0.0.1:8500", self: timeOut, leaderAddress } as unknown as LocalAgent;
    await expect(readAgent(agent, new AbortController().signal)).rejects.toMatchObject({
      code: "timeout",
      message: expect.stringContaining(text),
    });
  });
});
