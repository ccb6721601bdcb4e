/**
 * Relays UDP between a STAMP sender and a reflector, and delays or drops packets according to a seeded model. It
 * records what it actually did, so tests can compare measurements with the ground truth instead of the nominal
 * parameters. The relay runs in a worker thread (udp-relay-worker.ts).
 */
import { Worker } from "node:worker_threads";
import type { ProbeEndpoint } from "../../src/sidecar/probe/probe-settings.js";
import type { DirectionModel } from "./network-model.js";

export interface RelaySettings {
  target: ProbeEndpoint;
  forward: DirectionModel;
  backward: DirectionModel;
  seed: number;
  /** The STAMP mode determines the offset of the sender's sequence number in a reply. */
  authenticated: boolean;
}

export interface RelayedPacket {
  direction: "forward" | "backward";
  /** The sender's sequence number, for both probes and replies. */
  sequence: number;
  lost: boolean;
  reordered: boolean;
  /** The monotonic times at which the packet arrived and at which each copy left. */
  arrivedUs: number;
  leftUs: number[];
  /** In a reply, this is the processing time that the reflector reported. In a probe, it is 0. */
  residenceUs: number;
}

export type RelayMessage = { type: "ready"; endpoint: ProbeEndpoint } | { type: "truth"; packets: RelayedPacket[] };

export class UdpRelay {
  private constructor(
    private readonly worker: Worker,
    /** The sender must send its probes to this endpoint. */
    readonly endpoint: ProbeEndpoint,
  ) {}

  static async start(settings: RelaySettings): Promise<UdpRelay> {
    const worker = new Worker(new URL("./udp-relay-worker.js", import.meta.url), { workerData: settings });
    const message = await nextMessage(worker);
    if (message.type !== "ready") throw new Error("the relay did not start");
    return new UdpRelay(worker, message.endpoint);
  }

  /** Stops the relay and returns its record of all packets, in order of arrival. */
  async stop(): Promise<RelayedPacket[]> {
    const answer = nextMessage(this.worker);
    this.worker.postMessage("stop");
    const message = await answer;
    return message.type === "truth" ? message.packets : [];
  }
}

function nextMessage(worker: Worker): Promise<RelayMessage> {
  return new Promise((resolve, reject) => {
    worker.once("message", resolve);
    worker.once("error", reject);
  });
}

/**
 * Returns the true round-trip time of each answered probe, keyed by sequence number. It runs from the probe's arrival
 * at the relay to the reply's departure, minus the reflector's processing time. The sender's own measurement also
 * includes the hop between sender and relay.
 */
export function trueRoundTripsUs(packets: readonly RelayedPacket[]): Map<number, number> {
  const arrivals = new Map(
    packets
      .filter(({ direction, lost }) => direction === "forward" && !lost)
      .map(({ sequence, arrivedUs }) => [sequence, arrivedUs]),
  );
  return new Map(
    packets.flatMap(({ direction, sequence, leftUs, residenceUs }) => {
      const [arrivedUs, departedUs] = [arrivals.get(sequence), leftUs[0]];
      if (direction === "forward" || arrivedUs === undefined || departedUs === undefined) return [];
      return [[sequence, departedUs - arrivedUs - residenceUs]];
    }),
  );
}

/**
 * Returns the scheduling overhead of each round trip from the relay to the reflector and back. Like the hop between
 * sender and relay, it consists of two thread wake-ups, which can take milliseconds on a busy virtual machine.
 */
export function wakeUpsUs(packets: readonly RelayedPacket[]): number[] {
  const forward = packets.filter(({ direction }) => direction === "forward");
  const departures = new Map(forward.map(({ sequence, leftUs }) => [sequence, leftUs[0]]));
  return packets.flatMap(({ direction, sequence, arrivedUs, residenceUs }) => {
    const departedUs = departures.get(sequence);
    return direction === "forward" || departedUs === undefined ? [] : arrivedUs - departedUs - residenceUs;
  });
}
