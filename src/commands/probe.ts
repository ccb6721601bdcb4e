/**
 * Implements `hypercore probe`, which works like ping. The local sidecar sends the probes if the target is a cluster
 * node, and the command itself sends them to any other STAMP reflector.
 */
import { isIP } from "node:net";
import { Args, Flags } from "@oclif/core";
import type { ProbeSample } from "../beacon/quality/statistics.js";
import { quoteForShell } from "../base/text/shell-word.js";
import { omitUndefined } from "../base/omit-undefined.js";
import { ON_DEMAND_LIMITS, DEFAULT_PROBE_PORT } from "../sidecar/probe/probe-settings.js";
import { AUTHENTICATED, MAX_PACKET_BYTES, UNAUTHENTICATED } from "../sidecar/probe/stamp/stamp-layout.js";
import { parseDurationInRange } from "../runtime/settings/setting-values.js";
import { CommandError } from "../cli/command/command-error.js";
import { runUntilInterrupted } from "../cli/command/daemon.js";
import { describeFailure, UsageError } from "../cli/command/failure.js";
import { PlainCommand } from "../cli/command/plain-command.js";
import type { CallOptions } from "../api/client/grpc-call.js";
import type { ProbedHost } from "../api/client/probe-client.js";
import { parseProbeAddress, resolveProbeAddress } from "../cli/probe/probe-address.js";
import { callOptionsFromFlags, sidecarFlags } from "../cli/command/flags/sidecar-flags.js";
import { safeJson } from "../cli/terminal/printable.js";
import { probeDocument, probeHeaderLine, probeLine, probeSummary, summaryDocument } from "../cli/probe/probe-output.js";
import {
  clusterNodeRefusalText,
  notesBeforeProbing,
  overLimitsText,
  type ProbedTarget,
  type ProbeFindings,
  whySidecarDidNotProbe,
  type SidecarReport,
  wasAnswered,
} from "../cli/probe/probe-problem.js";
import { SIDECAR_TASK_HELP } from "../cli/command/task-advice.js";

const DURATION_LIMITS_MS = { min: 10, max: 60_000 };
/** Without --count, the command gives up if this many probes get no reply. */
const MAX_UNANSWERED_PROBES = 10;
/**
 * The number of probes that are sent to check whether small packets pass, or whether a node that the sidecar refuses to
 * probe replies directly.
 */
const QUICK_CHECK_PROBES = 3;

interface ProbeOptions {
  count: number | undefined;
  intervalMs: number;
  timeoutMs: number;
  /** A size of 0 selects the smallest probe. */
  sizeBytes: number;
  family: 4 | 6 | undefined;
}

type Target = Omit<ProbedTarget, "address">;
type SidecarCallOptions = CallOptions & { signal: AbortSignal };

interface ProbeRunResult {
  target: ProbedTarget;
  findings: ProbeFindings;
}

/**
 * Checks, without printing, whether small probes get a reply after large ones got none. They are sent from the same
 * place as the large ones: the sidecar or this process.
 */
async function doSmallProbesPass(
  { address, port, node = address }: ProbedTarget,
  { timeoutMs }: ProbeOptions,
  sidecar: SidecarCallOptions | undefined,
  key: Uint8Array | undefined,
  signal: AbortSignal,
): Promise<boolean> {
  const small = { port, count: QUICK_CHECK_PROBES, intervalMs: ON_DEMAND_LIMITS.intervalMs.min, timeoutMs };
  if (sidecar === undefined) {
    const { ping } = await import("../sidecar/probe/thread/ping.js");
    return wasAnswered(await ping(omitUndefined({ address, key, packetBytes: 0, ...small }), () => {}, signal));
  }
  const { requestProbes } = await import("../api/client/probe-client.js");
  const order = { host: node, sizeBytes: 0, giveUpAfter: 0, ...small };
  const asked = await requestProbes(order, { onHost: () => {}, onSample: () => {} }, sidecar);
  return "samples" in asked && asked.samples.some(({ outcome }) => outcome !== "lost");
}

export default class Probe extends PlainCommand {
  static override summary = "Measure latency, jitter and packet loss to a host, like ping.";
  static override description =
    "To probe a node of the cluster, give its Consul node name or its address. " +
    "A sidecar replies only to nodes of its own cluster, " +
    `so the local sidecar sends the probes, at most ${ON_DEMAND_LIMITS.count.max} per run, and for one command at a time.\n\n` +
    "A host outside the cluster must run a STAMP reflector (RFC 8762). " +
    "The reflector's processing time is subtracted from the round-trip time.\n\n" +
    "If no probe gets a reply, the command explains why and exits with code 1.\n\n" +
    "With --scan, the sidecar immediately runs all of its tests on the link to a node, which takes about 30 s. " +
    "The exit code is 0 if all tests passed, and 1 if a test failed or could not run." +
    SIDECAR_TASK_HELP;
  static override examples = this.examplesWith(
    "web-17",
    "web-17 --scan",
    "web-17 -c 100 -i 200ms",
    "[2001:db8::1]:862 -c 20",
    "192.0.2.9 -c 10 --key-file probe.key --json",
  );
  static override args = {
    host: Args.string({
      required: true,
      description:
        "Node name, or host name or address of a STAMP reflector: HOST, HOST:PORT or [IPv6]:PORT. " +
        `The default is UDP port ${DEFAULT_PROBE_PORT}.`,
    }),
  };
  static override flags = {
    count: Flags.integer({
      char: "c",
      summary:
        "Number of probes. " +
        `By default, the command runs until Ctrl-C, or stops after ${MAX_UNANSWERED_PROBES} probes if none gets a reply.`,
      min: 1,
      max: 1_000_000,
    }),
    interval: Flags.string({
      char: "i",
      summary: "Time between two probes, such as 200ms or 1s. A number without a unit means seconds.",
      default: "1s",
      helpValue: "TIME",
    }),
    timeout: Flags.string({
      char: "W",
      summary: "Time after which a probe without a reply counts as lost. A number without a unit means seconds.",
      default: "1s",
      helpValue: "TIME",
    }),
    scan: Flags.boolean({
      summary:
        "Test the link for reachability, loss, new flows, multiple paths, large packets and TCP, and print a checklist.",
      exclusive: ["count", "interval", "timeout", "size", "key-file", "ipv4", "ipv6"],
    }),
    // oclif's type for `char` excludes digits, although its parser accepts them.
    ipv4: Flags.boolean({ char: "4" as "a", summary: "Use IPv4.", exclusive: ["ipv6"] }),
    ipv6: Flags.boolean({ char: "6" as "a", summary: "Use IPv6." }),
    size: Flags.integer({
      summary:
        `Size of a probe in bytes, at most ${MAX_PACKET_BYTES}. ` +
        `The default and minimum is ${UNAUTHENTICATED.baseBytes}, ` +
        `or ${AUTHENTICATED.baseBytes} if you use --key-file or the sidecar sends the probes.`,
      max: MAX_PACKET_BYTES,
      helpValue: "BYTES",
    }),
    "key-file": Flags.string({
      summary:
        "File with the reflector's key for authenticated mode (HMAC-SHA-256). " +
        "It contains raw bytes, or `hex:` followed by hex digits. " +
        "With this flag, the command sends the probes itself.",
      helpValue: "FILE",
    }),
    ...sidecarFlags,
  };

  async run() {
    const { args, flags } = await this.parse(Probe);
    const given = parseProbeAddress(args.host, DEFAULT_PROBE_PORT);
    if (given === undefined)
      throw new UsageError(
        `${JSON.stringify(args.host)} is not HOST or HOST:PORT, such as 192.0.2.9:862 or [2001:db8::1]:862`,
      );
    const key = await this.#readHmacKey(flags["key-file"]);
    const { baseBytes } = key === undefined ? UNAUTHENTICATED : AUTHENTICATED;
    const sizeBytes = flags.size ?? baseBytes;
    if (sizeBytes < baseBytes) {
      const mode = key === undefined ? "" : " in authenticated mode";
      throw new UsageError(`--size ${sizeBytes}: a probe has at least ${baseBytes} bytes${mode}`);
    }
    const family = flags.ipv4 ? 4 : flags.ipv6 ? 6 : undefined;
    const run: ProbeOptions = {
      count: flags.count,
      intervalMs: parseDurationInRange("--interval", flags.interval, DURATION_LIMITS_MS, "s"),
      timeoutMs: parseDurationInRange("--timeout", flags.timeout, DURATION_LIMITS_MS, "s"),
      sizeBytes: flags.size ?? 0,
      family,
    };
    const target: Target = { ...given, authenticated: key !== undefined, sizeBytes };

    const port = isIP(args.host) !== 6 && /:\d+$/.test(args.host) ? given.port : 0;
    const sidecarUntil = (signal: AbortSignal): SidecarCallOptions => ({
      ...callOptionsFromFlags(flags),
      quiet: true,
      signal,
    });
    if (flags.scan) return runUntilInterrupted((signal) => this.#scan(given.host, port, sidecarUntil(signal)));

    const { target: probed, findings } = await runUntilInterrupted(async (signal) => {
      const measured =
        key === undefined
          ? await this.#measure(target, port, run, sidecarUntil(signal))
          : await this.#probeDirectly(
              { ...target, address: await resolveProbeAddress(given.host, family) },
              run,
              signal,
              key,
            );
      const { summary, unreachable } = measured.findings;
      const hasNoReply = !wasAnswered(measured.findings) && summary.sent > 0 && unreachable === undefined;
      if (hasNoReply && sizeBytes > baseBytes && !signal.aborted) {
        const sidecar = measured.target.sidecar === undefined ? undefined : sidecarUntil(signal);
        measured.findings.smallProbesPass = await doSmallProbesPass(measured.target, run, sidecar, key, signal);
      }
      return measured;
    });
    this.log(probeSummary(probed, findings));
    if (!wasAnswered(findings)) process.exitCode = 1;
    return summaryDocument(probed, findings);
  }

  /** Asks the sidecar to scan, since the command cannot do so itself. `port` is 0 if the user gave none. */
  async #scan(host: string, port: number, sidecar: SidecarCallOptions) {
    const { requestScan } = await import("../api/client/probe-client.js");
    const { scanDocument, scanHeaderLine, scanRefusalText, scanText } = await import("../cli/probe/scan-output.js");
    const { address: at, signal } = sidecar;
    const onHost = (found: ProbedHost): void => {
      for (const line of [scanHeaderLine(found, at), ...(found.isGuest ? notesBeforeProbing(found) : [])])
        this.log(line);
    };
    const ask = (name: string) => requestScan({ host: name, port }, onHost, sidecar);
    let asked = await ask(host);
    if ("refusal" in asked && asked.refusal === "unknown-host") {
      // Consul may know the host by another name, so the request is repeated with its IP address.
      const address = await resolveProbeAddress(host, undefined).catch(() => host);
      if (address !== host) asked = await ask(address);
    }
    if (signal.aborted) process.exit(130);
    if ("refusal" in asked)
      return this.error(`not scanned: ${scanRefusalText(host, { at, ...asked.host, refusal: asked.refusal })}`, {
        exit: 1,
      });
    const document = scanDocument(host, at, asked.host, asked.figures);
    if (document.result !== "passed") process.exitCode = 1;
    return this.show(document, scanText);
  }

  /** Probes through the sidecar if possible, and otherwise from this process. `port` is 0 if the user gave none. */
  async #measure(
    target: Target,
    port: number,
    run: ProbeOptions,
    sidecar: SidecarCallOptions,
  ): Promise<ProbeRunResult> {
    let asked = await this.#probeThroughSidecar(target, { ...run, host: target.host, port }, sidecar);
    const address =
      asked.sidecarReport.address ||
      (await resolveProbeAddress(target.host, run.family).catch((error: Error) => {
        error.message = `not measured: ${error.message}.\n${whySidecarDidNotProbe(target.host, asked.sidecarReport)}`;
        throw error;
      }));
    // Consul may know the host by another name, so the request is repeated with its IP address.
    if (asked.sidecarReport.refusal === "unknown-host" && address !== target.host)
      asked = await this.#probeThroughSidecar(target, { ...run, host: address, port }, sidecar);
    if (asked.measured !== undefined) return asked.measured;
    // The node would not reply to probes from this process, which would look like a dead link.
    if (asked.sidecarReport.refusal === "busy")
      throw new CommandError("busy", `not measured: ${clusterNodeRefusalText(asked.sidecarReport)}`);
    const isRefused = asked.sidecarReport.node !== undefined && asked.sidecarReport.refusal !== "other-port";
    const count = isRefused ? Math.min(run.count ?? QUICK_CHECK_PROBES, QUICK_CHECK_PROBES) : run.count;
    const measured = await this.#probeDirectly({ ...target, address }, { ...run, count }, sidecar.signal);
    return { ...measured, findings: { ...measured.findings, sidecarReport: asked.sidecarReport } };
  }

  override logJson(json: unknown): void {
    process.stdout.write(`${safeJson(json)}\n`);
  }

  #printSample(sample: ProbeSample): void {
    if (this.jsonEnabled()) this.logJson(probeDocument(sample));
    else this.log(probeLine(sample));
  }

  /**
   * Asks the sidecar to send the probes. `measured` is absent if it refused or was unreachable. Rejects with
   * UsageError, or with ApiError if the sidecar stops during the run.
   */
  async #probeThroughSidecar(
    of: Target,
    order: ProbeOptions & { host: string; port: number },
    sidecar: SidecarCallOptions,
  ): Promise<{ sidecarReport: SidecarReport; measured?: ProbeRunResult }> {
    const { requestProbes } = await import("../api/client/probe-client.js");
    const { summarizePing } = await import("../sidecar/probe/thread/ping.js");
    const { address: at, signal } = sidecar;
    const startMs = Date.now();
    let target: ProbedTarget | undefined;
    const onHost = (host: ProbedHost): void => {
      const { node, address, port, sizeBytes } = host;
      if (order.family !== undefined && isIP(address) !== order.family)
        throw new UsageError(`${node} answers probes at ${address}, which is not an IPv${order.family} address`);
      target = { ...of, address, port, sizeBytes, authenticated: true, node, sidecar: at };
      for (const line of [probeHeaderLine(target), ...notesBeforeProbing(host)]) this.log(line);
    };
    const giveUpAfter = order.count === undefined ? MAX_UNANSWERED_PROBES : 0;
    try {
      const asked = await requestProbes(
        { ...order, count: order.count ?? ON_DEMAND_LIMITS.count.max, giveUpAfter },
        { onHost, onSample: (sample) => this.#printSample(sample) },
        sidecar,
      );
      // No probe was sent, so there is no summary to print.
      if (signal.aborted && target === undefined) process.exit(130);
      const sidecarReport: SidecarReport = { at, ...asked.host };
      if ("refusal" in asked && asked.refusal === "over-limits") throw new UsageError(overLimitsText(of.host));
      if ("refusal" in asked || target === undefined)
        return { sidecarReport: { ...sidecarReport, refusal: "refusal" in asked ? asked.refusal : "" } };
      const { samples, end } = asked;
      const measured = summarizePing(samples, { startMs, endMs: Date.now(), reflector: "stateful" }, end.unreachable);
      return {
        sidecarReport,
        measured: { target, findings: { ...measured, leftOut: 0, refused: end.refused, sidecarReport } },
      };
    } catch (error) {
      if (!(error instanceof Error) || error.name !== "ApiError" || target !== undefined) throw error;
      return { sidecarReport: { at, failure: describeFailure(error, this.ctor).message } };
    }
  }

  /** Sends the probes from this process. */
  async #probeDirectly(
    target: ProbedTarget,
    { count, intervalMs, timeoutMs }: ProbeOptions,
    signal: AbortSignal,
    key?: Uint8Array,
  ): Promise<ProbeRunResult> {
    const { address, port, sizeBytes: packetBytes } = target;
    const { ping } = await import("../sidecar/probe/thread/ping.js");
    this.log(probeHeaderLine(target));
    const giveUpAfter = count === undefined ? MAX_UNANSWERED_PROBES : undefined;
    const options = omitUndefined({ address, port, intervalMs, timeoutMs, packetBytes, giveUpAfter, count, key });
    const findings = await ping(options, (sample) => this.#printSample(sample), signal).catch(
      (error: NodeJS.ErrnoException) => {
        if (error.syscall !== "bind") throw error;
        const other = address.includes(":") ? ". Try IPv4 with -4" : "";
        return this.error(`This host cannot send to ${address} (${error.code ?? error.message})${other}.`, { exit: 1 });
      },
    );
    return { target, findings };
  }

  async #readHmacKey(path: string | undefined): Promise<Uint8Array | undefined> {
    if (path === undefined) return undefined;
    const { readProbeSecretFile } = await import("../runtime/settings/key-files.js");
    try {
      const { key, exposed } = readProbeSecretFile(path);
      if (exposed)
        this.logToStderr(`warning: other users of this host can read ${path}. Run: chmod 600 ${quoteForShell(path)}`);
      return key;
    } catch (error) {
      throw new UsageError(`--key-file ${path}: ${(error as Error).message}`);
    }
  }
}
