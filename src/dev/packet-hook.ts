/**
 * Applies packet-faults.ts to every UDP socket of a sidecar. The local cluster loads this module with Node's `--import`,
 * which worker threads inherit. The sidecar's own code does not know it, and an installed sidecar never loads it.
 *
 * A packet is delayed after the sidecar has sent it, and before the sidecar receives it. The delay is therefore outside
 * of all STAMP timestamps, like time on the wire.
 */
import { type RemoteInfo, Socket } from "node:dgram";
import {
  activeFaults,
  DISTANCE_VARIABLE,
  DISTANT_REFLECTORS_VARIABLE,
  FAULT_DIRECTORY_VARIABLE,
  delayOrLoss,
  type PacketFault,
} from "./faults/packet-faults.js";

const FAULT_POLL_INTERVAL_MS = 250;

type SocketMethod = (this: Socket, ...args: unknown[]) => unknown;
type RemoteEndpoint = Pick<RemoteInfo, "address" | "port">;

function installPacketHook(directory: string, extraRttMs: number, distantReflectors: string[] | undefined): void {
  const prototype = Socket.prototype as unknown as Record<"send" | "emit", SocketMethod>;
  const { send, emit } = prototype;
  let faults: ReadonlySet<PacketFault> = new Set();
  let polling: NodeJS.Timeout | undefined;
  const isUndisturbed = (): boolean => faults.size === 0 && extraRttMs === 0;

  /**
   * Starts polling the fault directory once this thread has a socket. A timer does it, so that no measured time
   * includes the file system.
   */
  function startPolling(): void {
    if (polling !== undefined) return;
    faults = activeFaults(directory);
    polling = setInterval(() => (faults = activeFaults(directory)), FAULT_POLL_INTERVAL_MS).unref();
  }

  function transmit(socket: Socket, payloadBytes: number, remote: RemoteEndpoint, deliver: () => unknown): void {
    const localPort = socket.address().port;
    const datagram = { payloadBytes, localPort, remotePort: remote.port, remoteAddress: remote.address };
    const fate = delayOrLoss(datagram, faults, Math.random);
    if (fate === "lost") return;
    const isDistant = distantReflectors?.includes(`${remote.address}:${remote.port}`) ?? true;
    const delayMs = fate + (isDistant ? extraRttMs / 2 : 0);
    if (delayMs === 0) deliver();
    else setTimeout(() => isOpen(socket) && deliver(), delayMs).unref();
  }

  prototype.send = function (...args) {
    const [bytes, port, address] = args;
    // UdpSocket calls send() in this form only.
    if (isUndisturbed() || !(bytes instanceof Uint8Array) || typeof port !== "number" || typeof address !== "string")
      return send.apply(this, args);
    const copy = Buffer.from(bytes); // The caller can reuse its buffer.
    return transmit(this, copy.length, { address, port }, () => {
      try {
        send.call(this, copy, port, address);
      } catch {
        // As in UdpSocket, a packet that the system refuses is lost. In a timer, the error would end the thread.
      }
    });
  };

  prototype.emit = function (...args) {
    if (args[0] === "listening") startPolling();
    if (isUndisturbed() || args[0] !== "message") return emit.apply(this, args);
    const from = args[2] as RemoteInfo;
    transmit(this, from.size, from, () => emit.apply(this, args));
    return true;
  };
}

function isOpen(socket: Socket): boolean {
  try {
    socket.address();
    return true;
  } catch {
    return false;
  }
}

const directory = process.env[FAULT_DIRECTORY_VARIABLE];
if (directory !== undefined)
  installPacketHook(
    directory,
    Number(process.env[DISTANCE_VARIABLE] ?? 0),
    process.env[DISTANT_REFLECTORS_VARIABLE]?.split(","),
  );
