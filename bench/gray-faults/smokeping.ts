/** Runs Debian's prometheus-smokeping-prober on each host of a lab, where it pings all other hosts. */
import { execFile } from "node:child_process";
import { existsSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import type { ManagedProcess } from "../../src/dev/agents/managed-process.js";
import type { RunFolder } from "../../src/dev/run-folder.js";
import type { Host } from "../../test/harness/lab.js";

const PACKAGE = "prometheus-smokeping-prober";
const PORT = 9374;
/**
 * The ping rate matches a sidecar's, which sends each peer 120 regular probes and about 30 scan packets in two minutes.
 */
const INTERVAL_MS = Math.round(120_000 / 150);
/** A ping counts as late above this bucket bound of the default histogram, in seconds. */
const LATE_BUCKET = "0.0032";
const run = promisify(execFile);

export interface Pings {
  sent: number;
  lost: number;
  late: number;
}

/**
 * Returns the path of smokeping_prober. If it is not installed, the package is downloaded and unpacked into the run's
 * directory, because installing it would start a service.
 */
export async function smokepingProgram({ path }: RunFolder): Promise<string> {
  const installed = join("/usr/bin", PACKAGE);
  if (existsSync(installed)) return installed;
  await run("apt-get", ["download", PACKAGE], { cwd: path });
  const archive = readdirSync(path).find((name) => name.endsWith(".deb")) ?? "";
  await run("dpkg-deb", ["--extract", archive, "."], { cwd: path });
  return join(path, installed);
}

export function startSmokeping(program: string, host: Host, hosts: readonly Host[]): Promise<ManagedProcess> {
  const targets = hosts.filter((other) => other !== host).map(({ address }) => address);
  const flags = ["--privileged", "--config.file=", `--ping.interval=${String(INTERVAL_MS)}ms`];
  const listener = `--web.listen-address=127.0.0.1:${String(PORT)}`;
  return host.space.start(`smokeping-${host.name}`, program, ...flags, listener, ...targets);
}

/** Returns the sum of the smokeping counters of these hosts. */
export async function pingsOf(hosts: readonly Host[]): Promise<Pings> {
  const texts = hosts.map(async ({ space }) => {
    const response = await fetch(`http://${await space.forward(PORT, "127.0.0.1")}/metrics`);
    return response.text();
  });
  const lines = (await Promise.all(texts)).flatMap((text) => text.split("\n"));
  const sum = (name: string, label = ""): number =>
    lines
      .filter((line) => line.startsWith(`smokeping_${name}{`) && line.includes(label))
      .reduce((total, line) => total + Number(line.split(" ").at(-1)), 0);
  const [sent, answered] = [sum("requests_total"), sum("response_duration_seconds_count")];
  const late = answered - sum("response_duration_seconds_bucket", `le="${LATE_BUCKET}"`);
  return { sent, lost: sent - answered, late };
}

/**
 * Describes the fault that the counters show between two readings, or returns undefined if they show none. A fault is
 * two lost pings, or a share of late pings that has doubled and risen by 3 percentage points. An alert would need far
 * more.
 */
export function faultShownBetween(before: Pings, after: Pings): string | undefined {
  const [sent, lost, late] = [after.sent - before.sent, after.lost - before.lost, after.late - before.late];
  if (lost >= 2) return `${String(lost)} of ${String(sent)} lost`;
  const usual = before.late / Math.max(1, before.sent);
  return late / sent > Math.max(2 * usual, usual + 0.03) ? `${String(late)} of ${String(sent)} late` : undefined;
}
