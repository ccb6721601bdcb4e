/**
 * Probes one reflector from the calling thread, until enough probes are sent or the signal aborts. `hypercore probe`
 * calls it directly for a reflector outside the cluster. For a cluster node, the sidecar's worker calls it.
 */
import {
  type LinkSummary,
  type ProbeSample,
  summarizeProbes,
  type WindowBounds,
} from "../../../beacon/quality/statistics.js";
import { ProbeEngine } from "./probe-engine.js";
import {
  DEFAULT_PROBE_SETTINGS,
  type PortRange,
  type ProbeEndpoint,
  type ProbeSettings,
  type ProbeTarget,
} from "../probe-settings.js";
import type { SenderCounters } from "../stamp/session-sender.js";
import { randomInt } from "node:crypto";
import { createSocket } from "node:dgram";
import { familyOf } from "../stamp/udp-socket.js";
import { ntpFromUnixNs } from "../stamp/ntp-time.js";
import { CLOCK_ERROR_ESTIMATE, encodeSenderPacket } from "../stamp/stamp-packet.js";

export interface PingOptions extends ProbeEndpoint {
  /** The HMAC key. If it is present, the probes use STAMP's authenticated mode. */
  key?: Uint8Array;
  /** How many probes to send. If it is absent, probing continues until the signal aborts. */
  count?: number;
  /** The run ends early if this many probes get no reply at all. */
  giveUpAfter?: number;
  intervalMs: number;
  timeoutMs: number;
  /** The size of each probe's UDP payload. A value below STAMP's base packet is raised to that. */
  packetBytes: number;
  /** The source addresses to bind to, which matter if the reflector knows this host by its address. */
  source?: ProbeSettings["source"];
  sourcePorts?: PortRange;
  /**
   * The number of initial probes that do not count as lost, because the reflector may first have to look the sender up.
   */
  warmUpProbes?: number;
}

export interface PingResult {
  summary: LinkSummary;
  /** The longest round-trip time. It is absent if none was measured. */
  maxUs?: number;
  /** How many of the oldest samples were dropped from the summary to bound memory. */
  leftOut: number;
  /** Counts the received packets that were not a valid reply to any probe, by reason. */
  refused: SenderCounters["refused"];
  /** The system's error code (ECONNREFUSED, ENETUNREACH, …), if no reply came and the system knows why. */
  unreachable?: string;
}

/** This many samples cover more than a day at one probe per second. Beyond that, the oldest tenth is dropped. */
const MAX_SAMPLES = 100_000;

/** Rejects with the system's error if no socket can be opened, such as EAFNOSUPPORT on a host without IPv6. */
export async function ping(
  options: PingOptions,
  onSample: (sample: ProbeSample) => void,
  signal: AbortSignal,
  onStart: (engine: Pick<ProbeEngine, "pause">) => void = () => {},
): Promise<PingResult> {
  const { address, port, key, count = Infinity, giveUpAfter = Infinity, ...probing } = options;
  const { timeoutMs, warmUpProbes = 0 } = probing;
  const startMs = Date.now();
  const samples: ProbeSample[] = [];
  let leftOut = 0;
  let counted = 0;
  let isAnswered = false;
  let unreachableCheck = Promise.resolve<string | undefined>(undefined);
  let finish = (): void => {};
  const finished = new Promise<void>((resolve) => (finish = resolve));

  const addSample = (sample: ProbeSample): void => {
    samples.push(sample);
    if (samples.length > MAX_SAMPLES) leftOut += samples.splice(0, MAX_SAMPLES / 10).length;
    if (sample.outcome !== "late" && sample.outcome !== "duplicate") counted += 1;
    if (sample.outcome !== "lost") isAnswered = true;
    if (counted === 1 && sample.outcome === "lost" && warmUpProbes === 0)
      unreachableCheck = unreachableReason(options, timeoutMs, signal);
    onSample(sample);
    if (counted >= count || (!isAnswered && counted >= giveUpAfter)) finish();
  };

  const settings: ProbeSettings = {
    ...DEFAULT_PROBE_SETTINGS,
    listen: [],
    spacingJitter: 0,
    followUpMode: "extra-packet",
    ...probing,
  };
  if (warmUpProbes > 0) {
    unreachableCheck = unreachableReason(options, timeoutMs, signal);
    // If the system reports the target as unreachable, the run ends without waiting for the warm-up probes.
    void unreachableCheck.then((reason) => reason === undefined || finish());
  }
  const engine = new ProbeEngine(settings, { onSample: ({ sample }) => addSample(sample), onReport: () => {} });
  signal.addEventListener("abort", finish, { once: true });
  try {
    const target = { id: "", address, port, reflector: "detect" as const, ...(key && { key }) };
    await engine.start({ targets: [target], senders: [] });
    if (engine.openError !== undefined) throw engine.openError;
    onStart(engine);
    if (!signal.aborted) await finished;
  } finally {
    signal.removeEventListener("abort", finish);
    await engine.stop();
  }

  return {
    ...summarizePing(samples, { startMs, endMs: Date.now() }, await unreachableCheck),
    leftOut,
    refused: engine.report().sender.refused,
  };
}

/** Summarizes the samples. The error code `unreachable` is included only if no reply was received. */
export function summarizePing(
  samples: readonly ProbeSample[],
  window: WindowBounds,
  unreachable?: string,
): Pick<PingResult, "summary" | "maxUs" | "unreachable"> {
  const summary = summarizeProbes(samples, window);
  const maxUs = samples.reduce(
    (max, sample) =>
      sample.outcome === "received" && sample.isExact === summary.isExact ? Math.max(max, sample.rttUs) : max,
    -1,
  );
  return {
    summary,
    ...(maxUs < 0 ? {} : { maxUs }),
    ...(unreachable === undefined || summary.received > 0 ? {} : { unreachable }),
  };
}

/**
 * Returns the system's error code for why no reply comes (port unreachable is ECONNREFUSED), or undefined if none is
 * reported in time. It sends one probe through a connected socket, because the prober's unconnected sockets get no ICMP
 * errors.
 */
export async function unreachableReason(
  { address, port, key }: Pick<ProbeTarget, "address" | "port" | "key">,
  waitMs: number,
  signal: AbortSignal,
): Promise<string | undefined> {
  const socket = createSocket(familyOf(address) === "ipv6" ? "udp6" : "udp4");
  const timestamp = ntpFromUnixNs(BigInt(Date.now()) * 1_000_000n);
  const packet = encodeSenderPacket(
    { sequence: 0, timestamp, error: CLOCK_ERROR_ESTIMATE, ssid: randomInt(1, 65_536) },
    key,
  );
  const code = await new Promise<string | undefined>((resolve) => {
    const settle = (error?: NodeJS.ErrnoException | null): void => {
      clearTimeout(timer);
      signal.removeEventListener("abort", giveUp);
      resolve(error?.code);
    };
    const giveUp = (): void => settle();
    const timer = setTimeout(giveUp, waitMs);
    signal.addEventListener("abort", giveUp, { once: true });
    if (signal.aborted) giveUp();
    socket.on("error", settle);
    socket.on("message", giveUp);
    socket.on("connect", () => socket.send(packet, (error) => error === null || settle(error)));
    socket.connect(port, address);
  });
  await new Promise<void>((resolve) => socket.close(resolve));
  return code;
}
