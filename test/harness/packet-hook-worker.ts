/**
 * test/unit/dev/packet-hook.test.ts loads the packet hook into this worker thread. The thread runs a UDP echo socket
 * and an open STAMP reflector, and posts their endpoints. It then runs a ping for each message and posts the result.
 */
import { parentPort } from "node:worker_threads";
import { ping, type PingOptions } from "../../src/sidecar/probe/thread/ping.js";
import { ProbeEngine } from "../../src/sidecar/probe/thread/probe-engine.js";
import { DEFAULT_PROBE_SETTINGS } from "../../src/sidecar/probe/probe-settings.js";
import { UdpSocket } from "../../src/sidecar/probe/stamp/udp-socket.js";

const loopback = { address: "127.0.0.1", port: 0 };
const ignore = (): void => {};

const echo: UdpSocket = await UdpSocket.open({ ...loopback, onMessage: (bytes, from) => echo.send(bytes, from) });
const engine = new ProbeEngine(
  {
    ...DEFAULT_PROBE_SETTINGS,
    listen: [loopback],
    reflector: { ...DEFAULT_PROBE_SETTINGS.reflector, openAnswersPerSecond: 1_000 },
  },
  { onSample: ignore, onReport: ignore },
);
const [reflector] = await engine.start({ targets: [], senders: [] });
parentPort?.on("message", (options: PingOptions) => {
  void ping(options, ignore, new AbortController().signal).then((result) => parentPort?.postMessage(result));
});
parentPort?.postMessage({ echo: echo.endpoint, reflector });
