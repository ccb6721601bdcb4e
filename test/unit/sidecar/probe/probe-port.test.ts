import { jest } from "@jest/globals";
import { ProbePort, type ProbePortDeps } from "../../../../src/sidecar/probe/probe-port.js";
import { OwnProblems } from "../../../../src/sidecar/self/own-problems.js";
import { manualClock } from "../../../harness/manual-clock.js";

/** Sets up a port whose prober opens no socket. Binding fails while `world.errorCode` is set. */
function bench(bind: ProbePortDeps["bind"], memberAddress = "127.0.0.1", more: Partial<ProbePortDeps> = {}) {
  const clock = manualClock();
  const world = { errorCode: undefined as string | undefined, starts: 0, rebinds: 0 };
  const problems = new OwnProblems();
  const setProblem = jest.spyOn(problems, "set");
  const port = new ProbePort(
    {
      prober: {
        start: async ({ listen = [] } = {}) => {
          world.starts += 1;
          if (world.errorCode !== undefined) throw Object.assign(new Error("bind failed"), { code: world.errorCode });
          return listen;
        },
        stop: async () => {},
      },
      clock,
      self: { memberAddress, published: undefined, problems },
      publicKey: "22".repeat(32),
      bind,
      advertiseAddr: undefined,
      portHealth: { onResult: () => {} },
      ...more,
    },
    () => (world.rebinds += 1),
  );
  return { port, world, clock, problem: () => setProblem.mock.lastCall?.[1] };
}

describe("ProbePort", () => {
  test("reports a port that is taken, and binds it half a minute after it is free", async () => {
    const { port, world, clock, problem } = bench(undefined);
    world.errorCode = "EADDRINUSE";
    await port.bind();
    expect(problem()).toContain("UDP port 8862 at 127.0.0.1 cannot be used (EADDRINUSE)");
    world.errorCode = undefined;
    clock.ms = 29_999;
    await port.bind();
    expect([port.contact, world.starts]).toEqual([undefined, 1]);
    clock.ms = 30_000;
    await port.bind();
    expect(port.contact).toMatchObject({ address: "127.0.0.1", port: 8862 });
    expect([problem(), world.rebinds]).toEqual([undefined, 1]);
  });

  test("keeps the port while the interfaces cannot be listed, and follows a new address afterwards", async () => {
    const self = { memberAddress: "127.0.0.1", published: undefined, problems: new OwnProblems() };
    const readMtu = jest.fn(() => 1_500);
    const { port, clock } = bench(undefined, undefined, { self, readMtu });
    await port.bind();
    readMtu.mockImplementation(() => {
      throw new Error("EMFILE");
    });
    clock.ms = 60_000;
    await port.bind();
    self.memberAddress = "127.0.0.2";
    await port.bind();
    expect([port.contact?.address, readMtu.mock.calls.length]).toEqual(["127.0.0.1", 3]);
    readMtu.mockReturnValue(1_500);
    await port.bind();
    expect(port.contact?.address).toBe("127.0.0.2");
  });

  test("blames --probe-bind-addr if the host does not have that address", async () => {
    const { port, world, problem } = bench({ host: "192.0.2.7", port: 8862 });
    world.errorCode = "EADDRNOTAVAIL";
    await port.bind();
    expect(problem()).toContain("it does not have the address 192.0.2.7 of --probe-bind-addr");
  });

  test("publishes no contact if peers on other hosts would be sent to a loopback address", async () => {
    const { port, problem } = bench({ host: "127.0.0.1", port: 8862 }, "192.0.2.7", { advertiseAddr: "127.0.0.1" });
    await port.bind();
    expect([port.listening, port.contact]).toEqual([{ host: "127.0.0.1", port: 8862 }, undefined]);
    expect(problem()).toContain("only this host reaches 127.0.0.1");
  });

  test.each([
    [undefined, ["127.0.0.1"]],
    [{ host: "127.0.0.2", port: 8862 }, ["127.0.0.2", "127.0.0.1"]],
  ])("reads the MTU at the bind address %j before the agent's address", async (bind, addresses) => {
    const readMtu = jest.fn((_addresses: readonly string[]) => 9_000);
    const { port } = bench(bind, "127.0.0.1", { readMtu });
    await port.bind();
    expect([port.scanMtu, readMtu.mock.calls]).toEqual([9_000, [[addresses]]]);
  });
});
