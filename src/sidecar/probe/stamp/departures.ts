/**
 * Finds the timestamp of the latest send in a socket's error queue. The queue also has those of other packets: each
 * further device, as below a bridge or a tunnel, adds one, a tunnel can refuse a packet that already has one, and a
 * packet that waits for ARP gets its own late. The caller does the I/O.
 */
import type { KernelTime } from "./kernel-clock.js";

/** The size of a cmsghdr, the offsets of its cmsg_level and cmsg_type, and its alignment. */
const CMSGHDR = { bytes: 16, levelAt: 8, typeAt: 12, alignment: 8 };

type MessageType = readonly [level: number, type: number];
const SCM_TIMESTAMPING: MessageType = [1, 37];
const IP_RECVERR: MessageType = [0, 11];
const IPV6_RECVERR: MessageType = [41, 25];

/** The size of a sock_extended_err, and the offsets of its ee_origin and of ee_data, which has the send's number. */
const EXTENDED_ERROR = { bytes: 16, originAt: 4, sendNumberAt: 12 };
const SO_EE_ORIGIN_TIMESTAMPING = 4;
export const TIMESPEC_BYTES = 16;

export interface DeparturesDeps {
  /** Receives the control messages. */
  control: DataView;
  /** Takes the oldest entry from the queue, and returns the size of its control messages. It is 0 for an empty queue. */
  readErrorQueue(): number;
  toMonotonic(wallNs: bigint): KernelTime;
}

export class Departures {
  /** The kernel gives the next send at least this number. A refused send may or may not use one up. */
  #nextSendNumber = 0;

  constructor(private readonly deps: DeparturesDeps) {}

  /**
   * Returns the first timestamp of the send that began at the monotonic time `calledNs`. Call it right after each send
   * that the kernel has accepted.
   *
   * A timestamp counts only if it is from within the call, and its number is not that of an earlier send. After a
   * refusal the number proves less, so that a packet that waits for ARP can get the time of another such packet, if
   * that one leaves during the call. Later packets are not affected.
   */
  ofLatestSend(calledNs: bigint): KernelTime {
    const earliest = this.#nextSendNumber++;
    for (let bytes; (bytes = this.deps.readErrorQueue()) > 0;) {
      const stamp = parseStamp(this.deps.control, bytes);
      if (stamp === undefined) continue;
      // The kernel's number has 32 bits, and wraps around.
      const ahead = (stamp.sendNumber - earliest) | 0;
      if (ahead < 0) continue;
      const leftNs = this.deps.toMonotonic(stamp.wallNs);
      if (leftNs === "unknown" || leftNs < calledNs) continue;
      this.#nextSendNumber += ahead;
      return leftNs;
    }
    return "unknown";
  }
}

/** Returns undefined if the control messages are not those of a departure. */
function parseStamp(control: DataView, bytes: number): { wallNs: bigint; sendNumber: number } | undefined {
  let wallNs: bigint | undefined;
  let sendNumber: number | undefined;
  for (let at = 0; at + CMSGHDR.bytes <= bytes;) {
    const length = control.getUint32(at, true);
    if (length < CMSGHDR.bytes || at + length > bytes) break;
    const dataAt = at + CMSGHDR.bytes;
    const dataBytes = length - CMSGHDR.bytes;
    if (hasType(control, at, SCM_TIMESTAMPING) && dataBytes >= TIMESPEC_BYTES) wallNs = timespecNs(control, dataAt);
    if (
      (hasType(control, at, IP_RECVERR) || hasType(control, at, IPV6_RECVERR)) &&
      dataBytes >= EXTENDED_ERROR.bytes &&
      control.getUint8(dataAt + EXTENDED_ERROR.originAt) === SO_EE_ORIGIN_TIMESTAMPING
    )
      sendNumber = control.getUint32(dataAt + EXTENDED_ERROR.sendNumberAt, true);
    at += Math.ceil(length / CMSGHDR.alignment) * CMSGHDR.alignment;
  }
  return wallNs === undefined || sendNumber === undefined ? undefined : { wallNs, sendNumber };
}

function hasType(control: DataView, at: number, [level, type]: MessageType): boolean {
  return control.getInt32(at + CMSGHDR.levelAt, true) === level && control.getInt32(at + CMSGHDR.typeAt, true) === type;
}

export function timespecNs(view: DataView, at = 0): bigint {
  return view.getBigInt64(at, true) * 1_000_000_000n + view.getBigInt64(at + 8, true);
}
