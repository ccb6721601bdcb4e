/**
 * Reads the byte counters of the network interfaces from /proc/net/dev, which exists only on Linux. The counters
 * include link-layer headers, and cover this process's network namespace.
 */
import { readFile } from "node:fs/promises";
import type { InterfaceCounters } from "../../runtime/telemetry/metrics/host.js";
import { errorMessage } from "../../runtime/error-message.js";
import { measured, type Reading, unmeasured } from "./reading.js";
import { LINUX } from "./counters/counter-reader.js";

const PROC_NET_DEV = "/proc/net/dev";
/** Loopback traffic is left out, because it uses no network bandwidth. */
const LOOPBACK = "lo";
/** Each line has eight receive columns and eight transmit columns, and both groups begin with bytes (proc(5)). */
const RECEIVED_BYTES_COLUMN = 0;
const SENT_BYTES_COLUMN = 8;
const COUNTERS_PER_LINE = 16;

/** Ignores lines that do not describe an interface. Names can contain anything except spaces and slashes. */
export function parseNetDev(text: string): InterfaceCounters[] {
  return text.split("\n").flatMap((line) => {
    // The name runs to the last colon, because it can contain one, as in `eth0:1`.
    const [, name, numbers] = /^\s*(\S+):\s*([\d\s]+)$/.exec(line) ?? [];
    const columns = (numbers ?? "").trim().split(/\s+/).map(Number);
    const [receiveBytes, transmitBytes] = [columns[RECEIVED_BYTES_COLUMN], columns[SENT_BYTES_COLUMN]];
    if (
      name === undefined ||
      columns.length < COUNTERS_PER_LINE ||
      receiveBytes === undefined ||
      transmitBytes === undefined
    )
      return [];
    return name === LOOPBACK ? [] : [{ name, receiveBytes, transmitBytes }];
  });
}

/** Returns the counters of all interfaces except loopback. Never rejects. */
export async function readInterfaces(path = PROC_NET_DEV): Promise<Reading<InterfaceCounters[]>> {
  try {
    return measured(parseNetDev(await readFile(path, "utf8")));
  } catch (error) {
    return unmeasured("interfaces-unreadable", errorMessage(error));
  }
}

export function interfaceNameOf(address: string): string | undefined {
  return Object.entries(LINUX.interfaces()).find(([, addresses = []]) =>
    addresses.some((each) => each.address === address),
  )?.[0];
}
