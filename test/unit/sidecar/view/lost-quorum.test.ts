import { type AgentSelf, ConsulError, type Member } from "../../../../src/agents/consul/api.js";
import { withDownServers } from "../../../../src/sidecar/view/lost-quorum.js";
import { serverNameAt } from "../../../../src/sidecar/view/missing-nodes.js";

const NO_LEADER = new ConsulError("no-leader", "catalog.nodes", "No cluster leader");
const HUNG = new ConsulError("timeout", "agent.self", "no complete answer");

function explain(error: ConsulError, failed: readonly string[], datacenter?: string) {
  const members = ["s1", "s2", "s3"].map((name) => ({
    name,
    serverId: name,
    status: failed.includes(name) ? "failed" : "alive",
  }));
  const consul = {
    self: () => (error === HUNG ? Promise.reject(HUNG) : Promise.resolve({ datacenter: "fra" } as AgentSelf)),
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

  test("names them also if the agent does not describe itself, or its datacenter is named", async () => {
    for (const error of [await explain(HUNG, ["s1", "s3"]), await explain(NO_LEADER, ["s1", "s3"], "fra")])
      expect((error as ConsulError).message).toMatch(/^Consul has no leader: the servers s1 and s3 are down/);
  });

  test("keeps the error of an election, of another datacenter and of a refused token", async () => {
    const denied = new ConsulError("permission", "catalog.nodes", "Permission denied");
    expect(await explain(NO_LEADER, ["s2"])).toBe(NO_LEADER);
    expect(await explain(NO_LEADER, ["s2", "s3"], "ams")).toBe(NO_LEADER);
    expect(await explain(denied, ["s2", "s3"])).toBe(denied);
  });
});

describe("serverNameAt", () => {
  const members: Member[] = [
    { name: "old", address: "10.0.0.1", rpcPort: 8_300, status: "left" },
    { name: "s1", address: "10.0.0.1", rpcPort: 8_300, status: "alive" },
    { name: "s2", address: "fd00::2", rpcPort: 8_300, status: "alive" },
  ];
  test.each([
    ["10.0.0.1:8300", "s1"],
    ["[fd00::2]:8300", "s2"],
    ["10.0.0.1:9300", "10.0.0.1:9300"],
  ])("returns for %s the text %s", (address, name) => expect(serverNameAt(address, members)).toBe(name));
});
