/** Tests hosts whose Consul does not describe its agent. default-sidecar.test.ts has those whose Consul does. */
import { findHostRole } from "../../../../src/cli/command/host-role.js";
import { MisbehavingServer, respondWithText } from "../../../harness/misbehaving-server.js";

const CLOSED_PORT = "127.0.0.1:1";
/** No test sends a packet to this address. */
const FAR_NOMAD = "http://203.0.113.41:4646";
const [CONSUL_UID, STRANGER_UID] = [998, 61_234];

/** Returns a line of /proc/net/udp. */
const socket = (port: number, uid: number) =>
  ` 412: 0B004D0A:${port.toString(16).toUpperCase()} 00000000:0000 07 00000000:00000000 00:00000000 00000000 ${uid} 0 5513 2 0 0\n`;

describe("findHostRole", () => {
  const refusingConsul = new MisbehavingServer();
  refusingConsul.behave = respondWithText(403, "Permission denied: anonymous token lacks permission 'agent:read'");
  beforeAll(() => refusingConsul.start());
  afterAll(() => refusingConsul.stop());

  test.each([
    { sockets: "the gossip port of a system account", table: socket(8_301, CONSUL_UID), role: "node" },
    { sockets: "the gossip port of another user", table: socket(8_301, STRANGER_UID), role: "unknown" },
    { sockets: "another port of a system account", table: socket(5_353, CONSUL_UID), role: "workstation" },
    { sockets: "no socket", table: "", role: "workstation" },
  ])("if Consul refuses the token, a host with $sockets is $role", async ({ table, role }) => {
    const env = { CONSUL_HTTP_ADDR: `127.0.0.1:${refusingConsul.port}`, NOMAD_ADDR: FAR_NOMAD };
    expect(await findHostRole(env, () => table)).toBe(role);
  });

  test("without CONSUL_HTTP_ADDR, a system account's gossip port on the network makes a node", async () => {
    expect(await findHostRole({ NOMAD_ADDR: FAR_NOMAD }, () => socket(8_301, CONSUL_UID))).toBe("node");
  });

  test("a Consul on another host makes a workstation, although an agent gossips here", async () => {
    const env = { CONSUL_HTTP_ADDR: "203.0.113.41:8500" };
    expect(await findHostRole(env, () => socket(8_301, CONSUL_UID))).toBe("workstation");
  });

  test.each([
    [{ CONSUL_HTTP_ADDR: CLOSED_PORT, NOMAD_ADDR: FAR_NOMAD }, "nomad-workstation"],
    [{ CONSUL_HTTP_ADDR: "unix:///nowhere/consul.sock", NOMAD_ADDR: FAR_NOMAD }, "nomad-workstation"],
    [{ CONSUL_HTTP_ADDR: CLOSED_PORT, NOMAD_ADDR: "http://localhost:14646" }, "unknown"],
    [{ CONSUL_HTTP_ADDR: CLOSED_PORT }, "unknown"],
    [{ CONSUL_HTTP_ADDR: "not an address" }, "unknown"],
  ])("without Consul, a host with %j is %s", async (env, role) => {
    expect(await findHostRole(env, () => "")).toBe(role);
  });
});
