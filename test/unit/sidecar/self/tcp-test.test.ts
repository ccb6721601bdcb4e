/** Tests on loopback. test/long/reach.test.ts has the results that need a firewall. */
import { once } from "node:events";
import { type AddressInfo, createServer, type Socket } from "node:net";
import { testTcpPort, type TcpTestOptions } from "../../../../src/sidecar/self/tcp-test.js";
import { notLinux, testUnless } from "../../../harness/needs.js";

async function resultWith(onConnection: (socket: Socket) => void, options?: TcpTestOptions): Promise<string> {
  const sockets: Socket[] = [];
  const server = createServer({ allowHalfOpen: true }, (socket) => onConnection((sockets[sockets.length] = socket)));
  await once(server.listen(0, "127.0.0.1"), "listening");
  const { result } = await testTcpPort(server.address() as AddressInfo, options);
  for (const socket of sockets) socket.destroy();
  server.close();
  return result;
}

describe("testTcpPort", () => {
  test("sends no data, and passes when the agent closes its side", async () => {
    const received: Buffer[] = [];
    const agent = (socket: Socket) =>
      socket.on("data", (data: Buffer) => received.push(data)).on("end", () => socket.end());
    expect([await resultWith(agent, { timeoutMs: 60_000 }), received]).toEqual(["connected", []]);
  });

  testUnless(notLinux)("does not blame the network if only the agent does not respond", async () => {
    expect(await resultWith(() => {}, { timeoutMs: 700 })).toBe("hung");
  });

  test("has no result if it is aborted", async () => {
    const stop = new AbortController();
    expect(await resultWith(() => stop.abort(), { timeoutMs: 60_000, signal: stop.signal })).toBe("unknown");
  });
});
