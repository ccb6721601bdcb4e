/**
 * Runs the probing loop. About once a second it checks the reflector's port, reads new peer records (known-peers.ts),
 * chooses the peers to probe, and evaluates the links. Peers are probed only once this node has published its own port.
 *
 * A worker sends the probes (prober.ts), and links/ turns the results into what this node signs. A node has links with
 * only a few peers (choose-peers.ts), so its cost stays constant as the cluster grows. It probes a few more in
 * rotation, only for their reputation (links/observations.ts).
 */
import type { Logger } from "pino";
import type { EarlierLoss } from "../../beacon/diagnosis/detect/loss.js";
import { omitUndefined } from "../../beacon/omit-undefined.js";
import type { Clock } from "../../runtime/clock.js";
import type { HealthLog } from "../../runtime/telemetry/health-log.js";
import { every } from "../../runtime/loops.js";
import type { PeerRecords } from "../watch/peer-records.js";
import { choosePeers } from "./peers/choose-peers.js";
import { KnownPeers, type KnownPeersDeps, type ProbePeer } from "./peers/known-peers.js";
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

  #choosePeers(): void {
    const { prober, peerRecords, self, clock, logger } = this.deps;
    const { peers, links } = this;
    const slot = links.advanceSlot();
    // A peer without valid keys, such as a copy of this node, must not take another peer's place.
    const known = peers.all().filter((peer): peer is ProbePeer & { keys: AgreedKeys } => peer.keys !== undefined);
    // The reflector answers every known peer, because a failed Consul agent does not mean that the sidecar is down.
    // Dead peers are not chosen for links, unless all seem dead: this node might then be the one that is cut off.
    const isReplying = ({ key }: ProbePeer): boolean => {
      const { answeredAtMs, silentSinceMs } = prober.reach.of(key);
      if (answeredAtMs !== undefined && silentSinceMs === undefined) return true;
      // The regular probes, like Consul's gossip, can take a dead ECMP path while scan probes from other ports get
      // replies.
      const { scan } = prober.report?.outgoing.find(({ id }) => id === key) ?? {};
      return scan?.faults.some(({ what }) => what === "dead-paths") === true;
    };
    const alive = known.filter((peer) => peerRecords.isAlive(peer.name) || isReplying(peer));
    // A peer that has left the cluster and does not reply is not probed at all, because its silence is not an outage.
    const expected = known.filter(({ name }) => !peerRecords.hasLeft(name));
    const members = alive.length > 0 ? alive : expected;
    const keysOf = (some: readonly ProbePeer[]) => new Set(some.map(({ key }) => key));
    const before = peers.linked;
    // A peer that Consul reported as failed before this sidecar started is known by the faults that were saved.
    const wasProbed = ({ key, name }: ProbePeer): boolean =>
      before.has(key) || peers.dead.has(key) || links.log.hasActiveFault(name);
    peers.dead = keysOf(expected.filter((peer) => !members.includes(peer) && wasProbed(peer)));
    const chosen = choosePeers(peers.samplingInput, new Map(members.map(({ name, estimateUs }) => [name, estimateUs])));
    // A delayed link is kept, because a new link to a slow node would take the delay as its baseline.
    const delayed = members.filter(({ name }) => links.log.isDelayed(name)).slice(0, this.deps.peers);
    const linked = members.filter(
      (peer) => chosen.includes(peer.name) || delayed.includes(peer) || peers.isFellowServer(peer.name),
    );
    peers.linked = keysOf(linked);
    const candidates = members.filter((peer) => !linked.includes(peer) && peers.observes(peer)).map(({ name }) => name);
    const inSlot = links.observed.choose(self.nodeRef?.node ?? "", slot, candidates);
    prober.setPeers({
      targets: known.flatMap(({ key: id, name, contact: { address, port }, keys }) =>
        peers.linked.has(id) || peers.dead.has(id) || inSlot.includes(name)
          ? [{ id, address, port, key: keys.outgoing, reflector: "stateful" }]
          : [],
      ),
      senders: known.map(({ key: id, contact: { address }, keys, pacesScans = false }) => ({
        id,
        address,
        key: keys.incoming,
        pacesScans,
      })),
      scans: known
        .filter(({ key }) => peers.linked.has(key) || peers.dead.has(key))
        // A new peer that has not discovered this node yet would look as if it were behind a firewall.
        .filter(({ key }) => !peers.isDiscoverySlow || prober.reach.of(key).answeredAtMs !== undefined)
        .flatMap((peer) => this.scanTargetOf(peer, links.log.earlierLoss(peer.name, clock.nowMs())) ?? []),
      callers: known
        .filter(({ key }) => !peers.linked.has(key) && prober.report?.receiving?.includes(key) === true)
        .flatMap((peer) => this.scanTargetOf(peer) ?? []),
    });
    if ([...before].sort().join() !== [...peers.linked].sort().join())
      logger.debug({ probed: linked.map(({ name }) => name), known: known.length }, "probing these peers");
  }

  /**
   * Returns undefined unless both ends accept scans. The reflector of an earlier release would drop most scan probes.
   */
  scanTargetOf(
    { key: id, name, contact, keys, scanMtu, pacesScans }: ProbePeer & { keys: AgreedKeys },
    earlierLoss?: EarlierLoss,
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
      pacesScans: pacesScans === true,
      earlierLoss,
    });
  }
}
