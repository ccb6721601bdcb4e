import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Server } from "node:net";
import { text } from "node:stream/consumers";
import { createGreeter, dial, greetingOf, isGreetingOf } from "../../../../src/features/reach/greeting.js";
import { Listener } from "../../../../src/features/reach/listener.js";

const address = "127.0.0.1";
const servers: Server[] = [];
afterEach(() => servers.splice(0).forEach((server) => server.close()));

async function listen(server: Server) {
  servers.push(server);
  await once(server.listen(0, address), "listening");
  return { address, port: (server.address() as AddressInfo).port };
}

describe("dial", () => {
  test("reads a greeting, which names one node", async () => {
    const line = greetingOf("host-2", { address, hostPort: 20_002 });
    const endpoint = await listen(createGreeter(() => line));
    expect(await dial(endpoint, { awaitsLine: true, timeoutMs: 5_000 })).toEqual({ what: "connected", line });
    expect(["host-2", "host-3"].map((node) => isGreetingOf(node, line))).toEqual([true, false]);
  });

  test.each([true, false])("sends no byte to another program (awaits a line: %s)", async (awaitsLine) => {
    const received = Promise.withResolvers<string>();
    const endpoint = await listen(createServer((socket) => received.resolve(text(socket))));
    expect(await dial(endpoint, { awaitsLine, timeoutMs: 300 })).toEqual({ what: "connected", line: "" });
    expect(await received.promise).toBe("");
  });

  test("reports a port without a listener as refused", async () => {
    const server = createServer();
    const endpoint = await listen(server);
    await once(server.close(), "close");
    expect(await dial(endpoint, { awaitsLine: true, timeoutMs: 5_000 })).toEqual({ what: "refused" });
  });
});

describe("createGreeter", () => {
  test("keeps no connection of callers that never close theirs", async () => {
    const server = createGreeter(() => greetingOf("host-2"));
    const { port } = await listen(server);
    const sockets = Array.from({ length: 200 }, () => connect({ host: address, port, allowHalfOpen: true }).resume());
    await Promise.allSettled(sockets.map((socket) => once(socket, "end")));
    expect((await dial({ address, port }, { awaitsLine: true, timeoutMs: 5_000 })).what).toBe("connected");
    // A server closes only when it has no connection.
    await once(server.close(), "close");
    for (const socket of sockets) socket.destroy();
  });
});

describe("Listener", () => {
  test("warns once of a port that is taken, and opens it when it is free", async () => {
    const warnings: unknown[] = [];
    const logger = { info: () => {}, warn: (fields: unknown) => void warnings.push(fields) };
    const listener = new Listener({ greeting: () => "", logger });
    const other = createServer();
    const endpoint = await listen(other);
    await listener.listenAt(endpoint);
    await listener.listenAt(endpoint);
    expect([listener.endpoint, warnings]).toEqual([undefined, [{ error: expect.stringContaining("EADDRINUSE") }]]);
    await once(other.close(), "close");
    await listener.listenAt(endpoint);
    expect(listener.endpoint).toEqual(endpoint);
    listener.close();
  });
});
