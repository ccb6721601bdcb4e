/** Builds the parts that probe this node's links to a few peers and reply to their probes. */
import { isTokenRevoked } from "../../beacon/diagnosis/summary/own-failures.js";
import { observerSeeds } from "../../beacon/quality/draw.js";
import type { Verified } from "../../beacon/records/envelope.js";
import type { Cause, NodeState } from "../../beacon/records/record.js";
import type { PinUpdate } from "../../beacon/trust/pins.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import { type Loops, onTick } from "../../runtime/loops.js";
import type { Runtime } from "../../runtime/runtime.js";
import type { CoreSettings } from "../../runtime/settings/settings.js";
import type { KeysAndPrices } from "../inputs.js";
import type { Agents } from "../self/agents.js";
import { readHistory } from "./links/history-file.js";
import { readObservations, writeObservations } from "../disk/observation-file.js";
import { FaultTelemetry } from "./links/fault-telemetry.js";
import { ProbeTelemetry } from "./probe-telemetry.js";
import type { ProbeReport } from "./thread/probe-report.js";
import type { LeftOutItems } from "../self/left-out.js";
import { LinkHistory } from "./links/link-history.js";
import { OnDemandProbes } from "./on-demand-probes.js";
import type { SignedLinks } from "./links/signed-links.js";
import { agreeProbeKeys, loadOrCreateProbeKeys, type ProbeKeyPair } from "./probe-keys.js";
import { DEFAULT_PROBE_SETTINGS, slidingWindowLengths } from "./probe-settings.js";
import { Prober } from "./thread/prober.js";
import { Probing, type ProbingDeps } from "./probing.js";
import { hostMtu } from "./scan/host-mtu.js";
import { Tracer } from "./scan/tracer.js";
import { readBridges } from "../measure/bridges.js";
import { traceroute } from "./scan/traceroute.js";

export interface Probe extends Pick<SignedLinks, "summary" | "reach" | "recentProbes" | "linkReports"> {
  /** Runs the probes that `hypercore probe` requests. */
  onDemand: Pick<OnDemandProbes, "run">;
  /** Bandwidth tests and the uptime observer use these parts, because they share the probes' peers, addresses and keys. */
  pairs: Pick<Probing, "port" | "peers"> & { prober: Pick<Prober, "pause" | "reach"> };
  /** Starts the reflector if probing is on. Call it before `stateFields`, so that the state has the reflector's port. */
  bind: () => Promise<void> | undefined;
  /** Returns the probing fields of the state record. */
  stateFields: () => Partial<NodeState>;
  /** Returns the packets to linked peers that this host's kernel has lately refused to send. */
  refusedSends: () => Cause[];
  probing: Probing;
  /** The history covers the last day of each link, and gives the link's usual round-trip time. */
  history: LinkHistory;
  /** Forgets the links of a machine whose name has passed to another, which can be in a different zone. */
  forgetMachine: (succession: PinUpdate) => void;
  /** Returns the states of the trusted nodes that this node probes or is probed by. */
  peers: () => readonly Verified<NodeState>[];
  /** Returns the public keys of the nodes that this node has a link with. */
  linked: () => ReadonlySet<string>;
  loops: Loops;
}

type ProbeSettingName = Exclude<Extract<keyof CoreSettings, `probe${string}`>, "probeKeyFile">;

/** Probing uses this part of the SidecarContext. */
export interface ProbeContext {
  settings: Pick<CoreSettings, ProbeSettingName | "advertiseAddr" | "measureIntervalMs">;
  inputs: Pick<KeysAndPrices, "probeKey">;
  runtime: Pick<Runtime, "logger" | "clock" | "metrics">;
  agents: {
    consul: Pick<Agents["consul"], "members">;
    consulHealth: Pick<Agents["consulHealth"], "state" | "outages"> & {
      health: (dependency: string) => ProbingDeps["portHealth"];
    };
    leftOut: Pick<Agents["leftOut"], "add" | "remove">;
    problems?: Pick<Agents["problems"], "isKeyRefused">;
  };
  self: ProbingDeps["self"];
}

/** Probing reaches the network and the state directory through these members, which a simulation replaces. */
export interface ProbeHost extends Pick<ProbingDeps, "saved" | "readMtu"> {
  createProber: (...args: ConstructorParameters<typeof Prober>) => Omit<Prober, "endpoints">;
  traceroute: typeof traceroute;
  readBridges: typeof readBridges;
  keys: ProbeKeyPair;
  history: LinkHistory;
}

const WARM_UP_PROBES = 17;

/** Throws StateError if the probing key or the saved measurements in the state directory cannot be used. */
export function loadProbeHost(stateDir: string): ProbeHost {
  return {
    createProber: (settings, events) => new Prober(settings, events),
    readMtu: hostMtu,
    traceroute,
    readBridges,
    keys: loadOrCreateProbeKeys(stateDir),
    history: new LinkHistory(readHistory(stateDir)),
    saved: { ...readObservations(stateDir), write: (all) => writeObservations(stateDir, all) },
  };
}

export function createProbe(
  { settings, inputs, runtime, agents, self }: ProbeContext,
  peerRecords: ProbingDeps["peerRecords"],
  { keys, history, ...host }: ProbeHost,
): Probe {
  const { logger, clock, metrics } = runtime;
  const { health } = agents.consulHealth;
  const { probeIntervalMs: intervalMs, probeSourcePorts: sourcePorts } = settings;
  const isOn = settings.probeBind !== null;
  const isKeyRefused = (): boolean => agents.problems?.isKeyRefused === true;
  const telemetry = new ProbeTelemetry({ metrics, logger, sharesKey: inputs.probeKey !== undefined, isKeyRefused });
  const faultTelemetry = new FaultTelemetry(logger, clock.nowMs());
  const secret = Buffer.from(keys.privateKey.export({ format: "jwk" }).d ?? "", "base64url");
  const prober = host.createProber(
    {
      ...DEFAULT_PROBE_SETTINGS,
      intervalMs,
      ...slidingWindowLengths(intervalMs, settings.probeWindowMs),
      ...(sourcePorts && { sourcePorts }),
      warmUpProbes: WARM_UP_PROBES,
      reflector: reflectorSettings(settings),
    },
    {
      onSamples: (samples) => telemetry.onSamples(samples),
      onReport: ({ reflector, callers, scans, skipped, hostDelaysUs = [], rateLimitingPeerIds = [] }) => {
        // The faults must include this report's samples before the next state is signed.
        if (port.isPublished) links.updateFaults();
        telemetry.onReport(links.summary(), links.linked(), reflector);
        telemetry.onHostDelays(hostDelaysUs);
        telemetry.onScanTotals(scans);
        for (const id of rateLimitingPeerIds) telemetry.onRateLimit(peers.get(id)?.name);
        skippedPeers.update(skipped);
        void asked.onUnknownSenders(callers);
      },
      onCrash: (error, respawnMs) => telemetry.onCrash(error, respawnMs),
    },
  );
  metrics.setZoneSource(() => links.byZone());
  const tracer: Tracer = new Tracer({
    clock,
    traceroute: host.traceroute,
    bridgeTo: async (address) =>
      (await host.readBridges(self.memberAddress ?? "", [{ address }])).find(({ covers }) => covers.length > 0)?.name,
    linkTo: (peer) => {
      const { key, contact } = peers.all().find(({ name }) => name === peer) ?? {};
      const ports = prober.report?.outgoing.find(({ id }) => id === key)?.scan?.ports;
      return contact && ports && { peer, address: contact.address, port: contact.port, ports };
    },
    onTraced: (trace) => logger.info(trace, "traced a failing flow"),
  });
  const probing = new Probing({
    prober,
    clock,
    self,
    intervalMs,
    publicKey: Buffer.from(keys.publicKey).toString("hex"),
    deriveKeys: (node, publicKey) => {
      const agreement = agreeProbeKeys(keys, Buffer.from(publicKey, "hex"), inputs.probeKey);
      if (agreement.ok) return agreement.keys;
      logger.warn({ node, reason: agreement.reason }, "a node's probing key is not valid: not probing this node");
      return undefined;
    },
    peerRecords,
    bind: settings.probeBind ?? undefined,
    advertiseAddr: settings.advertiseAddr,
    readMtu: settings.probeScans ? host.readMtu : undefined,
    peers: settings.probePeers,
    baselineOf: (peer, isExact) => history.baseline(self.nodeRef?.node ?? "", peer, isExact),
    saved: host.saved,
    onJudged: (faults, nowMs) => {
      faultTelemetry.logChanges(faults, nowMs);
      tracer.onJudged(faults);
    },
    isKeyRefused,
    isTokenRevoked: () => agents.consulHealth.outages().some(isTokenRevoked),
    hasAgent: () => agents.consulHealth.state === "connected",
    portHealth: health("STAMP reflector"),
    recordsHealth: health("consul records of peers"),
    diskHealth: health("observations on disk"),
    logger,
  });
  const { links, port, peers } = probing;
  const skippedPeers = new SkippedPeers(agents.leftOut, (id) => peers.get(id)?.name);
  const asked = new OnDemandProbes({
    consul: agents.consul,
    clock,
    self,
    peerRecords,
    port,
    peers,
    prober,
    tracer,
    scanTargetOf: (peer) => probing.scanTargetOf(peer),
  });
  return {
    onDemand: asked,
    history,
    forgetMachine: ({ stored, next }) => {
      history.forget(stored.node);
      links.forgetMachine(stored.node, stored.publicKey, next.publicKey);
    },
    probing,
    pairs: { port, peers, prober },
    summary: () => links.summary(),
    reach: () => links.reach(),
    recentProbes: () => links.recentProbes(),
    linkReports: () => links.linkReports(),
    bind: () => (isOn ? port.bind() : undefined),
    stateFields: () => {
      const [reports, observations] = [links.linkReports(), links.observations()];
      const otherFaults = links.otherFaults(reports);
      const { traces } = tracer;
      return {
        ...(port.contact && { probe: port.contact, draws: observerSeeds(secret, clock.nowMs()) }),
        ...omitUndefined({
          scanMtu: port.contact && port.scanMtu,
          ...links.stallFields(),
          unknownSender: asked.unknownSender,
        }),
        ...(reports.length > 0 && { links: reports }),
        ...(traces.length > 0 && { traces }),
        ...(observations.length > 0 && { observations }),
        ...(otherFaults.length > 0 && { otherFaults }),
      };
    },
    refusedSends: () =>
      (prober.report?.refusedSends ?? []).flatMap(({ id, ...refused }) => {
        const { peer } = links.linkReports().find(({ peerKey }) => peerKey === id) ?? {};
        return peer === undefined ? [] : { ...refused, peer };
      }),
    peers: () => peerRecords.records(),
    linked: () => new Set(links.linkReports().map(({ peerKey }) => peerKey)),
    loops: {
      probing: isOn ? (until) => probing.run(until) : undefined,
      traces: isOn ? onTick(clock, settings.measureIntervalMs, (until) => tracer.traceNext(until)) : undefined,
    },
  };
}

/** Limits replies to twice a peer's probe rate, which leaves a margin for jitter and restarts. */
function reflectorSettings({ probeIntervalMs, probeOpenRate: openAnswersPerSecond }: ProbeContext["settings"]) {
  const { reflector } = DEFAULT_PROBE_SETTINGS;
  const answersPerSecond = Math.max(reflector.answersPerSecond, 2_000 / probeIntervalMs);
  return { ...reflector, answersPerSecond, burst: 2 * answersPerSecond, openAnswersPerSecond };
}

/** Reports the peers that the prober cannot send to, such as IPv6 peers of a host without IPv6, as skipped items. */
export class SkippedPeers {
  #reportedPeers: readonly string[] = [];

  constructor(
    private readonly leftOut: Pick<LeftOutItems, "add" | "remove">,
    /** Returns the node name for a target ID, or undefined if the node has left since the report. */
    private readonly nameOf: (id: string) => string | undefined,
  ) {}

  update({ ids, error }: ProbeReport["skipped"] = { ids: [], error: "" }): void {
    const items = ids.flatMap((id) => this.nameOf(id) ?? []).map((name) => `node ${name}`);
    for (const item of this.#reportedPeers) if (!items.includes(item)) this.leftOut.remove("probes", item);
    for (const item of items) this.leftOut.add("probes", item, `cannot send to its address: ${error}`);
    this.#reportedPeers = items;
  }
}
