/** Opens a socket to send probes from: at a port that the kernel chooses, or at a free one of a fixed range. */
import type { ProbeSettings } from "../probe-settings.js";
import { type AddressFamily, ANY_ADDRESS, UdpSocket, type UdpSocketOptions } from "./udp-socket.js";

/** Rejects with the system's error, which is EADDRINUSE if the whole range is taken. */
export async function openSourceSocket(
  { source, sourcePorts = { first: 0, last: 0 } }: Pick<ProbeSettings, "source" | "sourcePorts">,
  family: AddressFamily,
  onMessage: UdpSocketOptions["onMessage"],
): Promise<UdpSocket> {
  const address = source[family] ?? ANY_ADDRESS[family];
  const count = sourcePorts.last - sourcePorts.first + 1;
  const start = Math.floor(Math.random() * count);
  for (let tried = 1; ; tried += 1) {
    try {
      return await UdpSocket.open({ address, port: sourcePorts.first + ((start + tried) % count), onMessage });
    } catch (error) {
      if (tried === count || (error as NodeJS.ErrnoException).code !== "EADDRINUSE") throw error;
    }
  }
}
