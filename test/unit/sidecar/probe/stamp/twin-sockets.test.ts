/** Tests the kernel's timestamps on loopback. test/integration/kernel-timestamps.test.ts has other links. */
import { execFileSync } from "node:child_process";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { readdirSync } from "node:fs";
import { knownNs } from "../../../../../src/sidecar/probe/stamp/kernel-clock.js";
import { type Libc, loadLibc } from "../../../../../src/sidecar/probe/stamp/libc.js";
import { UdpSocket } from "../../../../../src/sidecar/probe/stamp/udp-socket.js";
import { cleanupsAfterEach } from "../../../../harness/cleanups.js";
import { eventually } from "../../../../harness/cluster.js";
import { testUnless } from "../../../../harness/needs.js";

const linuxTest = testUnless(process.platform === "linux" ? null : "only Linux has these timestamps");
const libc = loadLibc() as Libc;
const cleanups = cleanupsAfterEach();
const PACKET = Buffer.alloc(112);

async function open(address: string, port = 0, library = libc) {
  const received: { readNs: bigint; arrivedNs: bigint | undefined }[] = [];
  const socket = await UdpSocket.open({
    address,
    port,
    libc: library,
    onMessage: (_bytes, _from, readNs, arrival) => received.push({ readNs, arrivedNs: knownNs(arrival) }),
  });
  cleanups.push(() => socket.close());
  return { socket, received };
}

describe("UdpSocket with the kernel's timestamps", () => {
  for (const address of ["127.0.0.1", "::1"]) {
    linuxTest(`tells when each packet of a backlog left and arrived at ${address}`, async () => {
      const [a, b] = [await open(address), await open(address)];
      // The kernel takes a moment to switch the timestamps of arrivals on.
      await eventually(async () => {
        b.received.length = 0;
        const sends = [1, 2, 3, 4].map(() => {
          const beforeNs = process.hrtime.bigint();
          const leftNs = knownNs(a.socket.send(PACKET, b.socket.endpoint));
          Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2);
          return { beforeNs, leftNs, nextNs: process.hrtime.bigint() };
        });
        await eventually(() => expect(b.received).toHaveLength(4));
        const times = sends.flatMap(({ beforeNs, leftNs, nextNs }, at) => [
          beforeNs,
          leftNs,
          b.received[at]?.arrivedNs,
          nextNs,
        ]);
        expect(times).not.toContain(undefined);
        expect(times).toEqual(times.toSorted((one, other) => Number(one! - other!)));
      });
    });
  }

  linuxTest("stamps the first packet of each new socket", async () => {
    for (let count = 0; count < 20; count += 1) {
      const { socket } = await open("127.0.0.1");
      expect(socket.send(PACKET, socket.endpoint)).toEqual(expect.any(BigInt));
    }
  });

  linuxTest("keeps stamping after a refused send, and after one to a closed port", async () => {
    const [{ socket }, b] = [await open("127.0.0.1"), await open("127.0.0.1")];
    const closed = await UdpSocket.open({ address: "127.0.0.1", port: 0, onMessage: () => {} });
    const closedEndpoint = closed.endpoint;
    await closed.close();
    expect(socket.send(Buffer.alloc(70_000), b.socket.endpoint)).toBe("unknown");
    socket.send(PACKET, closedEndpoint);
    expect(socket.send(PACKET, b.socket.endpoint)).toEqual(expect.any(BigInt));
  });

  linuxTest("reports the error of a refused send, as a socket without timestamps does", async () => {
    const plain = await UdpSocket.open({ address: "127.0.0.1", port: 0, onMessage: () => {} });
    const codes: string[] = [];
    for (const socket of [(await open("127.0.0.1")).socket, plain])
      for (const bytes of [PACKET, Buffer.alloc(70_000)])
        socket.send(bytes, plain.endpoint, (code) => codes.push(code));
    await eventually(() => expect(codes).toEqual(["EMSGSIZE", "EMSGSIZE"])).finally(() => plain.close());
  });

  linuxTest("lets no other socket bind its port", async () => {
    const { address, port } = (await open("127.0.0.1")).socket.endpoint;
    await expect(open(address, port)).rejects.toMatchObject({ code: "EADDRINUSE", syscall: "bind" });
    for (const sharing of [{ reuseAddr: true }, { reusePort: true }]) {
      const other = createSocket({ type: "udp4", ...sharing }).bind(port, address);
      await expect(once(other, "listening")).rejects.toMatchObject({ code: "EADDRINUSE" });
      other.close();
    }
  });

  linuxTest("leaves no descriptor to a child process, after a failure, or after its end", async () => {
    const inherited = (): string => execFileSync("ls", ["/proc/self/fd"], { encoding: "utf8" });
    const [ofChild, own] = [inherited(), readdirSync("/proc/self/fd").length];
    const socket = await UdpSocket.open({ address: "127.0.0.1", port: 0, libc, onMessage: () => {} });
    const { endpoint } = socket;
    await expect(open(endpoint.address, endpoint.port)).rejects.toThrow("bind EADDRINUSE 127.0.0.1:");
    expect(inherited()).toBe(ofChild);
    await socket.close();
    expect(socket.send(PACKET, endpoint)).toBe("unknown");
    expect(readdirSync("/proc/self/fd").length).toBeLessThanOrEqual(own);
  });

  linuxTest("works as a plain socket if the kernel has no timestamps", async () => {
    const setsockopt: Libc["setsockopt"] = Object.assign(
      (...call: Parameters<Libc["setsockopt"]>) => (call[2] === 37 ? -1 : libc.setsockopt(...call)),
      { pointer: 0n },
    );
    const { socket, received } = await open("127.0.0.1", 0, { ...libc, setsockopt });
    expect(socket.send(PACKET, socket.endpoint)).toBeUndefined();
    await eventually(() => expect(received).toMatchObject([{ arrivedNs: undefined }]));
  });
});
