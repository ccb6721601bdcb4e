/** Tests the packet faults of the local cluster: their rules, and their effect on real sockets in a worker thread. */
import { spawnSync } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { Worker } from "node:worker_threads";
import { preparePacketHook } from "../../../src/dev/cluster-nodes.js";
import {
  activeFaults,
  beginFault,
  delayOrLoss,
  DISTANCE_VARIABLE,
  DISTANT_REFLECTORS_VARIABLE,
  faultDirectory,
  type PacketFault,
} from "../../../src/dev/faults/packet-faults.js";
import { ping, type PingResult } from "../../../src/sidecar/probe/thread/ping.js";
import type { ProbeEndpoint } from "../../../src/sidecar/probe/probe-settings.js";
import { UdpSocket } from "../../../src/sidecar/probe/stamp/udp-socket.js";
import { eventually } from "../../harness/cluster.js";
import { tempDir } from "../../harness/temp-dir.js";

const DATAGRAM = { payloadBytes: 112, localPort: 8862, remotePort: 40_000, remoteAddress: "127.0.0.1" };
const fate = (fault: PacketFault, fields: Partial<typeof DATAGRAM>, random = 0.5) =>
  delayOrLoss({ ...DATAGRAM, ...fields }, new Set([fault]), () => random);

let folder: string;
let hook: ReturnType<typeof preparePacketHook>;
const closers: (() => Promise<unknown>)[] = [];

beforeEach(() => {
  folder = tempDir("ibrl-packet-hook-");
  hook = preparePacketHook(folder);
});
afterEach(async () => {
  await Promise.all(closers.splice(0).map((close) => close()));
});

async function startThread(options: Partial<typeof hook> = hook) {
  const worker = new Worker(new URL("../../harness/packet-hook-worker.js", import.meta.url), options);
  closers.push(() => worker.terminate());
  const [endpoints] = (await once(worker, "message")) as [Record<"echo" | "reflector", ProbeEndpoint>];
  return { worker, ...endpoints };
}

/** Opens a socket without the hook. `received` collects the size of each datagram that arrives. */
async function openClient() {
  const received: number[] = [];
  const socket = await UdpSocket.open({ address: "127.0.0.1", port: 0, onMessage: (b) => received.push(b.length) });
  closers.push(() => socket.close());
  return { socket, received };
}

describe("delayOrLoss", () => {
  test.each([
    ["127.0.0.1", 1_372],
    ["::1", 1_352],
  ])("large-packets counts the IP and UDP headers: to %s, %d bytes of payload pass", (remoteAddress, bytes) => {
    expect(fate("large-packets", { remoteAddress, payloadBytes: bytes })).toBe(0);
    expect(fate("large-packets", { remoteAddress, payloadBytes: bytes + 1 })).toBe("lost");
  });

  test("some-paths drops an eighth of the flows, the same ones in both directions", () => {
    const ports = Array.from({ length: 4_000 }, (_, index) => 40_000 + index);
    const dead = ports.filter((remotePort) => fate("some-paths", { remotePort }) === "lost");
    expect(Math.abs(dead.length / ports.length - 1 / 8)).toBeLessThan(0.015);
    expect(ports.filter((localPort) => fate("some-paths", { localPort, remotePort: 8862 }) === "lost")).toEqual(dead);
  });

  test("lossy drops one packet in ten", () => {
    expect([fate("lossy", {}, 0.099), fate("lossy", {}, 0.1)]).toEqual(["lost", 0]);
  });
});

describe("activeFaults", () => {
  test("combines faults, and keeps one until its last request ends", () => {
    const directory = faultDirectory(folder);
    const ends = (["slow", "slow", "lossy"] as const).map((fault) => beginFault(directory, fault));
    const afterEachEnd = ends.map((end) => {
      end();
      return [...activeFaults(directory)];
    });
    expect(afterEachEnd).toEqual([["slow", "lossy"], ["lossy"], []]);
  });

  test("ignores the request of a process that has ended", () => {
    writeFileSync(join(faultDirectory(folder), `slow.${spawnSync("true").pid}.1`), "");
    expect(activeFaults(faultDirectory(folder)).size).toBe(0);
  });
});

describe("packet-hook", () => {
  test("slow adds to the round trip of the node's own probes, and of the probes that it answers", async () => {
    beginFault(faultDirectory(folder), "slow");
    const [slow, other] = await Promise.all([startThread(), startThread({})]);
    const options = { count: 8, intervalMs: 10, timeoutMs: 30_000, packetBytes: 0 };
    slow.worker.postMessage({ ...options, ...other.reflector });
    const [[own], answered] = await Promise.all([
      once(slow.worker, "message") as Promise<[PingResult]>,
      ping({ ...options, ...slow.reflector }, () => {}, new AbortController().signal),
    ]);
    // Residence time would be subtracted, and a stalled sender would have no round trip. A timer can be 1 ms early.
    expect(own.maxUs).toBeGreaterThan(97_000);
    expect(answered.maxUs).toBeGreaterThan(97_000);
  });

  test("a distance to some reflectors delays only the packets of those endpoints", async () => {
    const [near, far] = await Promise.all([openClient(), openClient()]);
    const distance = {
      [DISTANCE_VARIABLE]: "3600000",
      [DISTANT_REFLECTORS_VARIABLE]: `127.0.0.9:8862,127.0.0.1:${far.socket.endpoint.port}`,
    };
    const { echo } = await startThread({ ...hook, env: { ...hook.env, ...distance } });
    for (const { socket } of [far, near]) socket.send(new Uint8Array(10), echo);
    await eventually(() => expect(near.received).toEqual([10]));
    expect(far.received).toEqual([]);
  });

  test("large-packets drops only large datagrams, until the fault ends", async () => {
    const end = beginFault(faultDirectory(folder), "large-packets");
    const [{ echo }, { socket, received }] = await Promise.all([startThread(), openClient()]);
    for (const bytes of [1_373, 8_000, 1_372]) socket.send(new Uint8Array(bytes), echo);
    await eventually(() => expect(received).toEqual([1_372]));
    end();
    await eventually(() => {
      socket.send(new Uint8Array(8_000), echo);
      expect(received).toContain(8_000);
    });
  });

  test("some-paths drops the flows of the dead path, and no others", async () => {
    beginFault(faultDirectory(folder), "some-paths");
    const { echo } = await startThread();
    const isDead = ({ endpoint }: UdpSocket) =>
      fate("some-paths", { localPort: echo.port, remotePort: endpoint.port }) === "lost";
    const clients = [await openClient()];
    while (clients.length < 32 || !clients.some(({ socket }) => isDead(socket))) clients.unshift(await openClient());
    for (const { socket } of clients) socket.send(new Uint8Array(10), echo);
    await eventually(() =>
      expect(clients.map(({ received }) => received)).toEqual(
        clients.map(({ socket }) => (isDead(socket) ? [] : [10])),
      ),
    );
  });
});
