/** Runs the real RankKeeper on a generated cluster, whose nodes choose and measure their peers as sidecars do. */
import { withNetworkValues } from "../../../src/beacon/quality/peer-measurements.js";
import type { SignedLinkReport } from "../../../src/beacon/records/record.js";
import type { NodeView } from "../../../src/beacon/trust/node-view.js";
import { likePolicy, nearPolicy, parseAmong } from "../../../src/cli/placement/policies/derived-policy.js";
import { storedRecordsInConsul } from "../../../src/features/placement/stored-records.js";
import { ranksInMeta } from "../../../src/features/steering/ranks/rank.js";
import type { RankKeeper } from "../../../src/features/steering/ranks/rank-keeper.js";
import { choosePeers } from "../../../src/sidecar/probe/peers/choose-peers.js";
import { linkReportAbout } from "../links.js";
import { unobserved } from "../node-views.js";
import { RankedCluster } from "../ranked-cluster.js";
import { NOW_MS } from "../records.js";
import { seededRandom } from "../seeded-random.js";
import { pricesOf } from "../tariffs.js";
import type { GeneratedCluster, GeneratedNode } from "./generate.js";
import type { Client } from "./scheduler.js";

const ROUND_MS = 10_000;
/** A node stays away for longer than the keeper's hold-down. */
const ABSENCE_MS = 70_000;
const MAX_ROUNDS = 60;
/** In a younger cluster, no node's reputation counts. */
const DAYS_OF_RECORDS = 100_000;
/** In each sample, a host's load adds an exponentially distributed delay with this mean. */
const MEAN_HOST_NOISE_MS = 0.03;
const GOOD_LINK = linkReportAbout(1, { faults: [] });
const LOSSY_LINK = linkReportAbout(1, {
  received: 58,
  faults: [{ what: "loss", sinceMs: NOW_MS - 600_000, lossRatio: 0.1 }],
});

export class RunningCluster extends RankedCluster {
  #keeper: RankKeeper | undefined;
  #epoch = 0;
  /** The name of the stored policy with each selector. */
  readonly #policiesAmong = new Map<string, string>();
  #measured: NodeView[] | undefined;

  constructor(readonly generated: GeneratedCluster) {
    super(
      generated.nodes.map((node, i) => ({
        ...node,
        zone: `zone-${node.zone}`,
        runsDatabase: i === generated.database,
      })),
    );
  }

  /** The first use starts the keeper. */
  get keeper(): RankKeeper {
    return (this.#keeper ??= this.lead(this.generated.policy, ...this.#policiesAmong.values()));
  }

  /** Stores a policy for each selector that a job has, as `policy put --like` does. Call it before the keeper starts. */
  async storeSelectors(): Promise<void> {
    for (const among of new Set(this.generated.jobs.flatMap((job) => job.among ?? []))) {
      const name = `among-${this.#policiesAmong.size}`;
      const bytes = await likePolicy(name, this.generated.policy, parseAmong([among]), storedRecordsInConsul(this.kv));
      await this.store(name, JSON.parse(Buffer.from(bytes).toString()) as object);
      this.#policiesAmong.set(among, name);
    }
  }

  /** Returns the clients as Nomad's servers show them now. */
  clients(): Client[] {
    return this.hosts.map(({ datacenter = "", isDown = false, meta }) => ({
      datacenter,
      isDown,
      rank: ranksInMeta(meta).get(this.generated.policy),
      ranksAmong: new Map([...this.#policiesAmong].map(([among, name]) => [among, ranksInMeta(meta).get(name)])),
    }));
  }

  moveDatabase(node: number): void {
    this.hosts.forEach((_, i) => this.change(i, { runsDatabase: i === node }));
  }

  /** Begins the next sample of peers without the `absent` nodes, and resolves once Nomad shows the keeper's ranks. */
  async nextEpoch(absent: readonly number[] = []): Promise<Client[]> {
    this.hosts.forEach((_, i) => this.change(i, { isDown: absent.includes(i) }));
    if (this.#epoch === 0 && this.generated.hasZoneRule)
      await this.store(
        "near-db",
        JSON.parse(Buffer.from(nearPolicy("near-db", { service: "db" })).toString()) as object,
      );
    this.#epoch += 1;
    this.#measured = undefined;
    const { keeper } = this;
    if (absent.length > 0) await this.time.pass(ABSENCE_MS);
    for (let round = 0; round < MAX_ROUNDS; round++) {
      await this.time.pass(ROUND_MS);
      if (
        keeper.current()?.every(({ isSchedulable, ranks }) => !isSchedulable || ranks.size > this.#policiesAmong.size)
      )
        return this.clients();
    }
    throw new Error(`The ranks of seed ${this.generated.seed} do not come to rest: ${JSON.stringify(keeper.status())}`);
  }

  override resample(): NodeView[] {
    return (this.#measured ??= withNetworkValues(this.#measure(), NOW_MS));
  }

  #measure(): NodeView[] {
    const { seed, nodes, lossy, rttMs, hasLabels } = this.generated;
    const random = seededRandom(1_000 * seed + this.#epoch);
    const present = this.hosts.flatMap(({ name, signed, isDown }, i) => {
      const node = nodes[i] as GeneratedNode;
      const delayMs = node.delayMs - MEAN_HOST_NOISE_MS * Math.log(1 - random());
      return isDown ? [] : { name, signed, node, delayMs, isLossy: i === lossy };
    });
    const members = present.map(({ name }) => name);
    return present.map(({ name, signed, node, delayMs, isLossy }) => {
      const rttUs = (peer: (typeof present)[number]) =>
        Math.round(1_000 * (rttMs(node.zone, peer.node.zone) * (0.9 + 0.2 * random()) + delayMs + peer.delayMs));
      const estimates = new Map(present.map((peer) => [peer.name, rttUs(peer)]));
      const chosen = choosePeers({ self: name, members, seed: String(seed), epoch: this.#epoch }, estimates);
      const links = present
        .filter((peer) => chosen.includes(peer.name))
        .map((peer): SignedLinkReport => {
          const us = rttUs(peer);
          const report = isLossy || peer.isLossy ? LOSSY_LINK : GOOD_LINK;
          return {
            ...report,
            peer: peer.name,
            peerKey: peer.signed.state.key.hex,
            rtt: { minUs: us, p50Us: us, p95Us: us, p99Us: us },
          };
        });
      const { beacon, state } = signed;
      const prices = pricesOf(node.priceFlags);
      return {
        ...(node.isNew ? unobserved(signed) : signed),
        beacon: {
          ...beacon,
          record: { ...beacon.record, ...prices.beacon, sequence: node.isNew ? 1 : DAYS_OF_RECORDS },
        },
        state: {
          ...state,
          record: {
            links,
            nomadNodeId: name,
            ...(hasLabels && { zone: `zone-${node.zone}` }),
            ...state.record,
            ...prices.state,
          },
        },
      };
    });
  }
}
