import { type AgentSelf, ConsulError, type Member } from "../../../../src/agents/consul/api.js";
import { withDownServers } from "../../../../src/sidecar/view/lost-quorum.js";

const NO_LEADER = new ConsulError("no-leader", "catalog.nodes", "No cluster leader");

function explain(error: ConsulError, failed: readonly string[], datacenter?: string) {
  const members = ["s1", "s2", "s3"].map((name) => ({
    name,
    serverId: name,
    status: failed.includes(name) ? "failed" : "alive",
  }));
  const consul = {
    self: () => Promise.resolve({ nodeName: "s1", datacenter: "fra" } as AgentSelf),
    members: () => Promise.resolve(members as Member[]),
  };
  return withDownServers(error, consul, datacenter, new AbortController().signal);
}

describe("withDownServers", () => {
  test("names the servers that the quorum lacks, and keeps the code", async () => {
    const error = (await explain(NO_LEADER, ["s2", "s3"])) as ConsulError;
    expect(error.code).toBe("no-leader");
    expect(error.message).toMatch(/^Consul has no leader: the servers s2 and s3 are down/);
  });

  test("keeps the error of an election, of another datacenter and of a refused token", async () => {
    const denied = new ConsulError("permission", "catalog.nodes", "Permission denied");
    expect(await explain(NO_LEADER, ["s2"])).toBe(NO_LEADER);
    expect(await explain(NO_LEADER, ["s2", "s3"], "ams")).toBe(NO_LEADER);
    expect(await explain(denied, ["s2", "s3"])).toBe(denied);
  });
});
