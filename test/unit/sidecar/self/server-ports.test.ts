import { serverContactOf } from "../../../../src/agents/nomad/server-contact.js";
import { withoutFailedHosts } from "../../../../src/sidecar/self/server-contact.js";
import { ServerPorts } from "../../../../src/sidecar/self/server-ports.js";
import type { TcpResult } from "../../../../src/sidecar/self/tcp-test.js";
import { VirtualTime } from "../../../harness/virtual-time.js";

function setUp(results: TcpResult[], random = 0.5) {
  const clock = new VirtualTime(0);
  const world = { lostSinceMs: undefined as number | undefined, triedAtMs: [] as number[], errors: [] as object[] };
  const ports = new ServerPorts({
    service: "Consul",
    clock,
    random: () => random,
    logger: { error: (fields: object) => void world.errors.push(fields), info: () => {} } as never,
    lostSinceMs: () => world.lostSinceMs,
    servers: async () => results.map((_, i) => ({ name: `server-${i}`, address: `192.0.2.${i}`, port: 8300 + i })),
    test: async ({ port }) => {
      if (port === 8300) world.triedAtMs.push(clock.monoMs());
      return results[port - 8300] ?? "unknown";
    },
  });
  void ports.run(new AbortController().signal);
  return { clock, world, ports };
}

describe("ServerPorts", () => {
  test("sends nothing at rest", async () => {
    const { clock, world } = setUp(["blocked"]);
    await clock.pass(600_000);
    expect(world.triedAtMs).toEqual([]);
  });

  test.each([
    [0.5, [15_000, 45_000, 75_000]],
    [0.1, [33_000, 63_000]],
  ])("tries each port once in 30 s, at the random phase %d, and logs once", async (random, times) => {
    const { clock, world, ports } = setUp(["blocked", "rejected"], random);
    world.lostSinceMs = clock.nowMs();
    await clock.pass(80_000);
    expect(world.triedAtMs).toEqual(times);
    expect(ports.unreached).toMatchObject({ name: "server-0", port: 8300, failure: "blocked" });
    expect(world.errors).toMatchObject([{ servers: [{ address: "192.0.2.0:8300" }, { address: "192.0.2.1:8301" }] }]);
    world.lostSinceMs = undefined;
    expect(ports.unreached).toBeUndefined();
  });

  test.each<TcpResult>(["connected", "hung", "unknown"])("blames no port if another one is %s", async (result) => {
    const { clock, world, ports } = setUp(["blocked", result]);
    world.lostSinceMs = clock.nowMs();
    await clock.pass(60_000);
    expect([world.triedAtMs.length, ports.unreached, world.errors]).toEqual([2, undefined, []]);
  });
});

describe("withoutFailedHosts", () => {
  test("leaves out a Nomad server only if gossip reports its address as failed", () => {
    const servers = [1, 2, 3].map((n) => ({ address: `192.0.2.${n}`, port: 4647 }));
    const members = [
      { address: "192.0.2.1", status: "failed" },
      { address: "192.0.2.2", status: "failed" },
      { address: "192.0.2.2", status: "alive" },
    ] as const;
    expect(withoutFailedHosts(servers, members)).toEqual(servers.slice(1));
  });
});

describe("serverContactOf", () => {
  test("reads a Nomad client's servers, and by how much its heartbeat is overdue", () => {
    const stats = { known_servers: "192.0.2.1:4647,[fd00::1]:5647", heartbeat_ttl: "17.5s" };
    const servers = [
      { address: "192.0.2.1", port: 4647 },
      { address: "fd00::1", port: 5647 },
    ];
    expect(serverContactOf({ ...stats, last_heartbeat: "950.5ms" }, {})).toEqual({ servers });
    expect(serverContactOf({ ...stats, last_heartbeat: "1m2.5s" }, {})).toEqual({
      servers,
      heartbeatOverdueMs: 45_000,
    });
  });

  test("takes the configured addresses of a client that has never reached a server", () => {
    const stats = { known_servers: "", heartbeat_ttl: "0s", last_heartbeat: "2562047h47m16.854775807s" };
    const config = { Servers: ["192.0.2.1", "nomad.example:4647", "192.0.2.2:0", 7], ServerJoin: null };
    expect(serverContactOf(stats, config)).toEqual({
      servers: [{ address: "192.0.2.1", port: 4647 }],
      heartbeatOverdueMs: 0,
    });
  });
});
