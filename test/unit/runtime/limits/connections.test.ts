/**
 * Tests how clients are identified and their calls are limited. The tests of HttpApi and e2e/hostile-clients.test.ts
 * check the limits over real sockets.
 */
import { CALL_BUDGET, CallLimits } from "../../../../src/api/guard/call-limits.js";
import type { Socket } from "node:net";
import { EventEmitter } from "node:events";
import { clientLimitKey, Connections } from "../../../../src/runtime/limits/connections.js";
import { manualClock } from "../../../harness/manual-clock.js";

describe("clientLimitKey", () => {
  test.each([
    ["127.0.0.1", "loopback"],
    ["127.9.9.9", "loopback"],
    ["::1", "loopback"],
    ["::ffff:127.0.0.1", "loopback"],
    ["192.0.2.1", "192.0.2.1"],
    ["::ffff:192.0.2.1", "192.0.2.1"],
    ["2001:db8:1:2:3:4:5:6", "2001:db8:1:2::/64"],
    ["2001:db8:1:2::9", "2001:db8:1:2::/64"],
    ["2001:db8::9", "2001:db8:0:0::/64"],
    ["2001:db8::1:2:3:4:5", "2001:db8:0:1::/64"],
    ["fe80::1%eth0", "fe80:0:0:0::/64"],
    ["::2", "0:0:0:0::/64"],
  ])("counts the address %s under the key %s", (address, client) => {
    expect(clientLimitKey(address)).toBe(client);
  });
});

describe("CallLimits", () => {
  const limits = (more: object) => new CallLimits({ ...CALL_BUDGET, ...more }, clock);
  const clock = manualClock();

  test("limits open calls per client and in total, and frees one slot for each ended call", () => {
    const calls = limits({ open: 3, openPerClient: 2 });
    const [a, b, c] = [calls.begin("a"), calls.begin("a"), calls.begin("b")];
    expect([a, b, c].every((call) => call !== undefined)).toBe(true);
    expect(calls.begin("b")).toBeUndefined(); // The total limit is reached.
    a?.end();
    a?.end();
    expect(calls.begin("a")).toBeDefined();
    expect(calls.begin("a")).toBeUndefined();
    c?.end();
    expect(calls.begin("a")).toBeUndefined(); // The client's own limit is reached.
    expect(calls.begin("c")).toBeDefined();
  });

  test("limits the rate of each client separately", () => {
    const calls = limits({ perS: 10, burst: 2 });
    const begin = (client: string) => {
      const call = calls.begin(client);
      call?.end();
      return call !== undefined;
    };
    expect([begin("a"), begin("a"), begin("a"), begin("b")]).toEqual([true, true, false, true]);
    clock.ms += 100;
    expect([begin("a"), begin("a")]).toEqual([true, false]);
  });

  test("evicts a stream for a unary call, the client's own first, but never for another stream", () => {
    const calls = limits({ open: 3, openPerClient: 2 });
    const ended: string[] = [];
    const stream = (client: string, name: string) => calls.begin(client, () => ended.push(name));
    stream("a", "a1");
    stream("a", "a2");
    expect(stream("a", "a3")).toBeUndefined();
    expect(ended).toEqual([]);
    expect(calls.begin("a")).toBeDefined();
    expect(ended).toEqual(["a1"]);
    stream("b", "b1");
    expect(calls.begin("c")).toBeDefined(); // The total limit is reached, and c has no stream of its own.
    expect(ended).toEqual(["a1", "a2"]);
  });

  test("keeps counting a client with an open call while thousands of other clients come and go", () => {
    const calls = limits({ openPerClient: 1 });
    const kept = calls.begin("kept");
    for (let i = 0; i < 5_000; i += 1) calls.begin(`client ${String(i)}`)?.end();
    expect(calls.begin("kept")).toBeUndefined();
    kept?.end();
    expect(calls.begin("kept")).toBeDefined();
  });
});

describe("Connections", () => {
  test("evicts the idle connection of the client with the most connections at the total limit", () => {
    const connections = new Connections({ total: 4, perClient: 4 });
    const evicted: string[] = [];
    // The sockets are fakes, because all real loopback addresses count as one client.
    const connect = (remoteAddress: string, remotePort: number) => {
      const resetAndDestroy = () => evicted.push(`${remoteAddress}:${String(remotePort)}`);
      return connections.admit(
        Object.assign(new EventEmitter(), { remoteAddress, remotePort, resetAndDestroy }) as unknown as Socket,
      );
    };
    connect("192.0.2.1", 1);
    connect("192.0.2.2", 1);
    connect("192.0.2.2", 2);
    connect("192.0.2.3", 1);
    connections.beginRequest("192.0.2.2:1");
    expect([connect("192.0.2.4", 1), evicted]).toEqual([true, ["192.0.2.2:2"]]);
  });

  test("ignores a request on a connection that has already closed", () => {
    expect(new Connections({ total: 1, perClient: 1 }).beginRequest("192.0.2.1:1")).not.toThrow();
  });
});
