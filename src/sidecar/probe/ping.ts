/**
 * Probes one reflector from this thread until a number of probes is through or the signal aborts. `hypercore probe`
 * does so itself for a reflector outside of the cluster, and has the sidecar's worker do it for a host of the cluster.
 */
import {
  type LinkSummary,
  type ProbeSample,
  summarizeProbes,
  type WindowBounds,
} from "../../beacon/quality/statistics.js";
import { ProbeEngine } from "./probe-engine.js";
import {
  DEFAULT_PROBE_SETTINGS,
  type PortRange,
  type ProbeEndpoint,
  type ProbeSettings,
  type ProbeTarget,
} from "./probe-settings.js";
import type { SenderCounters } from "./stamp/session-sender.js";
import { randomInt } from "node:crypto";
import { createSocket } from "node:dgram";
import { familyOf } from "./stamp/udp-socket.js";
import { ntpFromUnixNs } from "./stamp/ntp-time.js";
import { CLOCK_ERROR, encodeSenderPacket } from "./stamp/stamp-packet.js";

export interface PingOptions extends ProbeEndpoint {
  /** Authenticated mode. */
  key?: Uint8Array;
  /** Probes; absent: until the signal aborts. */
  count?: number;
  /** Ends after so many if none is answered. */
  giveUpAfter?: number;
  intervalMs: number;
  timeoutMs: number;
  /** At least the base packet. */
  packetBytes: number;
  /** What to send from, if the reflector knows this host by its address. */
  source?: ProbeSettings["source"];
  sourcePorts?: PortRange;
  /** As in ProbeSettings, for a reflector that may have to find out first who probes it. */
  greetingProbes?: number;
}

export interface PingResult {
  summary: LinkSummary;
  /** Absent without a round trip. */
  maxUs?: number;
  /** Samples of the beginning that the summary no longer holds. */
  leftOut: number;
  /** Packets that came and were no answer to any probe. */
  refused: SenderCounters["refused"];
  /** The system's error code (ECONNREFUSED, ENETUNREACH, …), where nothing came back and the system knows why. */
  unreachable?: string;
}

/** More than a day at one probe a second; what is older is dropped, a tenth at a time. */
const MOST_SAMPLES = 100_000;

/** Rejects with the system's error where there is no socket to be had, such as EAFNOSUPPORT without IPv6. */
export async function ping(
  options: PingOptions,
  onSample: (sample: ProbeSample) => void,
  signal: AbortSignal,
  onStart: (engine: Pick<ProbeEngine, "pause">) => void = () => {},
): Promise<PingResult> {
  const { address, port, key, count = Infinity, giveUpAfter = Infinity, ...probing } = options;
  const { timeoutMs, greetingProbes = 0 } = probing;
  const startMs = Date.now();
  const samples: ProbeSample[] = [];
  let [leftOut, counted, isAnswered, lookingInto] = [0, 0, false, Promise.resolve<string | undefined>(undefined)];
  let finish = (): void => {};
  const finished = new Promise<void>((resolve) => (finish = resolve));

  const take = (sample: ProbeSample): void => {
    samples.push(sample);
    if (samples.length > MOST_SAMPLES) leftOut += samples.splice(0, MOST_SAMPLES / 10).length;
    if (sample.outcome !== "late" && sample.outcome !== "duplicate") counted += 1;
    if (sample.outcome !== "lost") isAnswered = true;
    if (counted === 1 && sample.outcome === "lost" && greetingProbes === 0)
      lookingInto = unreachableReason(options, timeoutMs, signal);
    onSample(sample);
    if (counted >= count || (!isAnswered && counted >= giveUpAfter)) finish();
  };

  const settings = { ...DEFAULT_PROBE_SETTINGS, listen: [], spacingJitter: 0, ...probing };
  if (greetingProbes > 0) {
    lookingInto = unreachableReason(options, timeoutMs, signal);
    void lookingInto.then((reason) => reason === undefined || finish()); // nobody is there to be greeted
  }
  const engine = new ProbeEngine(settings, { onSample: ({ sample }) => take(sample), onReport: () => {} });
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
    ...measuredBy(samples, { startMs, endMs: Date.now() }, await lookingInto),
    leftOut,
    refused: engine.report().sender.refused,
  };
}

/** `unreachable`: as in PingResult, whatever came back. */
export function measuredBy(
  samples: readonly ProbeSample[],
  window: WindowBounds,
  unreachable?: string,
): Pick<PingResult, "summary" | "maxUs" | "unreachable"> {
  const summary = summarizeProbes(samples, window);
  const maxUs = samples.reduce(
    (max, sample) => (sample.outcome === "received" ? Math.max(max, sample.rttUs) : max),
    -1,
  );
  return {
    summary,
    ...(maxUs < 0 ? {} : { maxUs }),
    ...(unreachable === undefined || summary.received > 0 ? {} : { unreachable }),
  };
}

/**
 * Why no reply comes, as the system's error code (port unreachable is ECONNREFUSED). The prober's sockets are not
 * connected, so they get no ICMP errors: this sends one probe through a connected socket. Undefined if nothing is
 * reported in time.
 */
export async function unreachableReason(
  { address, port, key }: Pick<ProbeTarget, "address" | "port" | "key">,
  waitMs: number,
  signal: AbortSignal,
): Promise<string | undefined> {
  const socket = createSocket(familyOf(address) === "ipv6" ? "udp6" : "udp4");
  const timestamp = ntpFromUnixNs(BigInt(Date.now()) * 1_000_000n);
  const packet = encodeSenderPacket({ sequence: 0, timestamp, error: CLOCK_ERROR, ssid: randomInt(1, 65_536) }, key);
  const code = await new Promise<string | undefined>((resolve) => {
    const give = (error?: NodeJS.ErrnoException | null): void => {
      clearTimeout(timer);
      signal.removeEventListener("abort", giveUp);
      resolve(error?.code);
    };
    const giveUp = (): void => give();
    const timer = setTimeout(giveUp, waitMs);
    signal.addEventListener("abort", giveUp, { once: true });
    if (signal.aborted) giveUp();
    socket.on("error", give);
    socket.on("message", giveUp);
    socket.on("connect", () => socket.send(packet, (error) => error === null || give(error)));
    socket.connect(port, address);
  });
  await new Promise<void>((resolve) => socket.close(resolve));
  return code;
}
