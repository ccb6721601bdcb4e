/**
 * Runs the probing loop. About once a second it checks the reflector's port, reads new peer records (known-peers.ts),
 * chooses the peers to probe, and evaluates the links. Peers are probed only once this node has published its own port.
 *
 * A worker sends the probes (prober.ts), and links/ turns the results into what this node signs. A node has links with
 * only a few peers (probe-plan.ts), so its cost stays constant as the cluster grows. It probes a few more in
 * rotation, only for their reputation (links/observations.ts).
 */
import type { Logger } from "pino";
import type { EarlierLoss } from "../../beacon/diagnosis/detect/loss.js";
import type { LinkFault } from "../../beacon/records/record.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import type { Clock } from "../../runtime/clock.js";
import type { HealthLog } from "../../runtime/telemetry/health-log.js";
import { every } from "../../runtime/loops.js";
import type { PeerRecords } from "../watch/peer-records.js";
import { KnownPeers, type KnownPeersDeps, type ProbePeer } from "./peers/known-peers.js";
import { type PeerStatus, planProbes } from "./peers/probe-plan.js";
import { SignedLinks, type SignedLinksDeps } from "./links/signed-links.js";
import type { AgreedKeys } from "./probe-keys.js";
import { ProbePort, type ProbePortDeps } from "./probe-port.js";
import type { Prober } from "./thread/prober.js";
import type { ScanTarget } from "./scan/scan-network.js";

/** Everything that the loop and its three parts need. */
export type ProbingDeps = LoopDeps & ProbePortDeps & KnownPeersDeps & SignedLinksDeps;

interface LoopDeps {
  prober: Pick<Prober, "setPeers">;
  peerRecords: Pick<PeerRecords, "hasLeft" | "gossipEndpointOf">;
  clock: Clock;
  logger: Pick<Logger, "debug">;
  /** Returns whether the local Consul agent responds, so that its list of members is current. */
  hasAgent?: () => boolean;
  /** Logs when reading the peers' records from Consul starts or stops failing. */
  recordsHealth: Pick<HealthLog, "onResult">;
}

type KeyedPeer = ProbePeer & { keys: AgreedKeys };

const keysOf = (peers: readonly { key: string }[]) => new Set(peers.map(({ key }) => key));
const namesOf = (peers: readonly { name: string }[]) => peers.map(({ name }) => name);

export class Probing {
  readonly port: ProbePort;
  readonly peers: KnownPeers;
  readonly links: SignedLinks;

  constructor(private readonly deps: ProbingDeps) {
    this.peers = new KnownPeers(deps);
    this.links = new SignedLinks(deps, this.peers);
    this.port = new ProbePort(deps, () => {
      deps.peerRecords.retry();
      this.#choosePeers();
    });
  }

  /** Runs the probing loop until the signal aborts. It never rejects. */
  async run(signal: AbortSignal): Promise<void> {
    const { clock, prober } = this.deps;
    const { stallMonitor } = this.links;
    await every(
      clock,
      () => stallMonitor.beginSleep(clock.monoMs()),
      async () => {
        stallMonitor.endSleep(clock.monoMs());
        await this.port.bind();
        if (this.port.isPublished) await this.refreshPeers(signal);
      },
    )(signal);
    await prober.stop();
  }

  /** Reads the peers' records, chooses the peers again if needed, and evaluates the links. */
  async refreshPeers(signal: AbortSignal): Promise<void> {
    const { recordsHealth, peerRecords } = this.deps;
    let hasNews = false;
    try {
      hasNews = await this.peers.read(this.links.isSlotOver, signal);
      recordsHealth.onResult(undefined);
    } catch (error) {
      if (!signal.aborted) recordsHealth.onResult(error);
    }
    // A linked peer that has left can fall silent at any moment, and must be dropped before that becomes an outage.
    const isLeaving = [...this.peers.linked].some((key) => peerRecords.hasLeft(this.peers.get(key)?.name ?? ""));
    if (hasNews || isLeaving || this.links.isSlotOver) this.#choosePeers();
    this.links.updateFaults();
  }

  /** Makes a new plan, and gives it to the prober. */
  #choosePeers(): void {
    const { self, logger } = this.deps;
    const { peers, links } = this;
    const slot = links.advanceSlot();
    // A peer without valid keys, such as a copy of this node, must not take another peer's place.
    const known = peers.all().filter((peer): peer is KeyedPeer => peer.keys !== undefined);
    const statuses = known.map((peer) => this.#statusOf(peer));

    const { linked, dead, observed } = planProbes(statuses, peers.samplingInput);

    if (linked.length !== peers.linked.size || linked.some(({ key }) => !peers.linked.has(key)))
      logger.debug({ probed: namesOf(linked), known: known.length }, "probing these peers");
    peers.linked = keysOf(linked);
    peers.dead = keysOf(dead);
    const inTurn = links.observed.choose(self.nodeRef?.node ?? "", slot, namesOf(observed));
    this.#configureProber(known, inTurn);
  }

  #statusOf(peer: KeyedPeer): PeerStatus & Pick<ProbePeer, "key"> {
    const { peerRecords } = this.deps;
    const { peers, links } = this;
    const { key, name, estimateUs } = peer;
    return {
      key,
      name,
      estimateUs,
      isAlive: peerRecords.isAlive(name) || this.#isReplying(key),
      hasLeft: peerRecords.hasLeft(name),
      wasProbed: this.#hasLink(key) || links.log.hasActiveFault(name),
      isDelayed: links.log.isDelayed(name),
      isFellowServer: peers.isFellowServer(name),
      isObserved: peers.observes(peer),
    };
  }

  #hasLink(key: string): boolean {
    return this.peers.linked.has(key) || this.peers.dead.has(key);
  }

  #isReplying(key: string): boolean {
    const { prober } = this.deps;
    const { answeredAtMs, silentSinceMs } = prober.reach.of(key);
    if (answeredAtMs !== undefined && silentSinceMs === undefined) return true;
    // The regular probes, like Consul's gossip, can take a dead ECMP path while scan probes from other ports get
    // replies.
    const { scan } = prober.report?.outgoing.find(({ id }) => id === key) ?? {};
    return scan?.faults.some(({ what }) => what === "dead-paths") === true;
  }

  /** `inTurn` names the observed peers that are probed in this slot. */
  #configureProber(known: readonly KeyedPeer[], inTurn: readonly string[]): void {
    const { prober, clock } = this.deps;
    const { peers, links } = this;
    const probed = known.filter(({ key, name }) => this.#hasLink(key) || inTurn.includes(name));
    // A new peer that has not discovered this node yet would look as if it were behind a firewall.
    const knowsThisNode = (key: string) => !peers.isDiscoverySlow || prober.reach.of(key).answeredAtMs !== undefined;
    const scanned = known.filter(({ key }) => this.#hasLink(key) && knowsThisNode(key));
    const callers = known.filter(({ key }) => !peers.linked.has(key) && prober.report?.receiving?.includes(key));
    prober.setPeers({
      targets: probed.map(({ key: id, contact: { address, port }, keys }) => ({
        id,
        address,
        port,
        key: keys.outgoing,
        reflector: "stateful",
      })),
      // The reflector answers every known peer, because a failed Consul agent does not mean that the sidecar is down.
      senders: known.map(({ key: id, contact: { address }, keys }) => ({
        id,
        address,
        key: keys.incoming,
      })),
      scans: scanned.flatMap((peer) => {
        const earlierLoss = links.log.earlierLoss(peer.name, clock.nowMs());
        return this.scanTargetOf(peer, earlierLoss, links.log.activePathFault(peer.name)) ?? [];
      }),
      callers: callers.flatMap((peer) => this.scanTargetOf(peer) ?? []),
    });
  }

  /** Returns undefined unless both ends accept scans. */
  scanTargetOf(
    { key: id, name, contact, keys, scanMtu }: KeyedPeer,
    earlierLoss?: EarlierLoss,
    pathFault?: LinkFault,
  ): ScanTarget | undefined {
    const { peerRecords } = this.deps;
    const { scanMtu: ownMtu } = this.port;
    if (scanMtu === undefined || ownMtu === undefined) return undefined;
    return omitUndefined({
      id,
      address: contact.address,
      port: contact.port,
      key: keys.outgoing,
      mtu: Math.min(scanMtu, ownMtu),
      gossip: peerRecords.gossipEndpointOf(name),
      isFailed: !peerRecords.isAlive(name),
      isGossiping: (peerRecords.isAlive(name) && this.deps.hasAgent?.()) || undefined,
      earlierLoss,
      pathFault,
    });
  }
}
