import { hostname } from "node:os";
import { jest } from "@jest/globals";
import { fallsBackToConsul } from "../../../../src/cli/command/consul-fallback.js";
import { MisbehavingServer } from "../../../harness/misbehaving-server.js";

const AGENTS: Partial<Record<string, { address: string; nodeName: string }>> = {
  "closed, behind a tunnel": { address: "198.51.100.7", nodeName: "server-7" },
  "closed, behind NAT": { address: "198.51.100.7", nodeName: hostname() },
  "closed, on a node": { address: "127.0.0.3", nodeName: "node-3" },
};

describe("fallsBackToConsul", () => {
  afterEach(() => void jest.restoreAllMocks());

  test.each([
    ["https://consul.example:8501", "closed", true],
    ["[2001:db8::7]:8500", "closed", true],
    ["consul.example:8500", "open", false],
    ["127.0.0.2:8500", "closed", false],
    ["http://localhost:8500", "closed", false],
    [`${hostname()}:8500`, "closed", false],
    ["unix:///run/consul.sock", "closed", false],
    ["127.0.0.1:18500", "closed, behind a tunnel", true],
    ["127.0.0.1:8500", "closed, behind NAT", false],
    ["127.0.0.1:8500", "closed, on a node", false],
    ["not an address", "closed", false],
    ["127.0.0.1:18500", "closed, for a policy", true],
    ["unix:///run/consul.sock", "closed, for a policy", true],
    ["127.0.0.1:18500", "open, for a policy", false],
  ])("with Consul at %s and the sidecar's port %s: %s", async (consul, port, expected) => {
    const stderr = jest.spyOn(process.stderr, "write").mockReturnValue(true);
    const server = new MisbehavingServer();
    await server.start();
    const address = `127.0.0.1:${server.port}`;
    if (port.startsWith("closed")) await server.stop();
    const result = await fallsBackToConsul(
      address,
      { CONSUL_HTTP_ADDR: consul },
      { acceptsLocalAgent: port.endsWith("policy"), readAgent: async () => AGENTS[port] },
    );
    await server.stop();
    expect(result).toBe(expected);
    const namesOtherHost = /example|db8/.test(consul);
    expect(stderr).toHaveBeenCalledTimes(expected && !namesOtherHost ? 1 : 0);
  });
});
