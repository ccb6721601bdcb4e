/**
 * Traces one UDP flow with the program traceroute (traceroute.sourceforge.net), which needs no privilege for it. All
 * packets have the flow's two ports, so routers that balance by flow give them the flow's path.
 * A hash of the IPv6 flow label, or of the sending socket within one machine, can still give each packet another path.
 */
import { spawn } from "node:child_process";
import { isIP } from "node:net";
import { createInterface } from "node:readline";
import { type FlowTrace, MAX_HOPS } from "../../../beacon/records/codecs/link-codec.js";
import type { ProbeEndpoint } from "../probe-settings.js";

/** Each hop gets two packets, half a second apart, and each packet a second for its reply. */
const PACE = ["-N", "1", "-q", "2", "-z", "0.5", "-w", "1"];
/** The peer's reflector ignores these packets, so even a passing flow ends in silence. */
const SILENT_HOPS_TO_END = 3;
const SILENT_HOP = "*";
const TIMEOUT_MS = 45_000;

/** Resolves with undefined if traceroute is missing or fails, as it does if the source port is in use. */
export async function traceroute(
  to: ProbeEndpoint,
  sourcePort: number,
  signal: AbortSignal,
): Promise<FlowTrace | undefined> {
  if (isIP(to.address) === 0 || signal.aborted) return undefined;
  const flow = ["-U", "-p", String(to.port), `--sport=${sourcePort}`, to.address];
  try {
    const child = spawn("traceroute", ["-n", ...PACE, "-m", String(MAX_HOPS), ...flow], {
      stdio: ["ignore", "pipe", "ignore"],
      // The sidecar's environment can hold tokens and the URL of the webhook.
      env: { PATH: "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin" },
      signal,
      timeout: TIMEOUT_MS,
    });
    child.on("error", () => {}); // Its output then ends without a hop.
    const found = await readHops(createInterface(child.stdout)).finally(() => child.kill());
    return found && { sourcePort, ...found };
  } catch {
    return undefined; // The system has no memory or file descriptor left for another process.
  }
}

/** Reads lines such as ` 2  10.0.1.2  0.05 ms *`. The result ends with the last hop that answered. */
export async function readHops(
  lines: AsyncIterable<string> | Iterable<string>,
): Promise<Omit<FlowTrace, "sourcePort"> | undefined> {
  const hops: string[] = [];
  let isRejected = false;
  const answered = (): number => 1 + hops.findLastIndex((hop) => hop !== SILENT_HOP);
  for await (const line of lines) {
    const [number, ...words] = line.trim().split(/\s+/);
    if (number !== String(hops.length + 1) || words.length === 0) continue;
    const address = words.map((word) => word.replace(/%.*/, "")).find((word) => isIP(word) !== 0);
    // This node, or the last router, reports a host that does not answer ARP. That is no further hop.
    hops.push(address === undefined || words.includes("!H") ? SILENT_HOP : address);
    isRejected = words.includes("!X");
    if (hops.length - answered() >= SILENT_HOPS_TO_END || hops.length === MAX_HOPS) break;
  }
  return hops.length === 0 ? undefined : { hops: hops.slice(0, answered()), ...(isRejected && { isRejected }) };
}
