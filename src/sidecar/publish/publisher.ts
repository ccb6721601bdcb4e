/**
 * Runs the publish loop. At each tick it asks the Consul agent who this node is, takes the readings, signs
 * them, and offers the records for writing (record-writes.ts). `Membership` in self/self.ts has the node's states.
 */
import { RecordError } from "../../base/fields.js";
import type { Registry } from "../../beacon/trust/registry.js";
import type { AgentSelf, ConsulApi } from "../../agents/consul/api.js";
import type { Clock } from "../../runtime/clock.js";
import { errorMessage } from "../../runtime/error-message.js";
import { onTick } from "../../runtime/loops.js";
import type { NodeReader, Readings } from "../measure/reading.js";
import type { Self, SignedRecords } from "../self/self.js";
import type { PublishTelemetry } from "./publish-telemetry.js";
import type { PeerRecords } from "../watch/peer-records.js";
import type { ConsulHealth } from "../self/consul-health.js";
import { computeCadence, type CadenceLimits } from "../self/cadence.js";
import type { DuplicateKeyGuard } from "../watch/duplicates/duplicate-key-guard.js";
import { stateKey } from "../../beacon/records/consul-documents.js";
import { verifyStoredState } from "../watch/records/verification-cache.js";
import type { OwnPin } from "./own-key/own-pin.js";
import type { ContributedStateFields, RecordSigner } from "./record-signer.js";
import type { RecordWrites } from "./record-writes.js";
import { undefinedOnError } from "../../agents/agent-error.js";

export interface PublisherDeps extends JoiningDeps {
  clock: Clock;
  consulHealth: Pick<ConsulHealth, "poll" | "refused">;
  reader: NodeReader;
  /** Returns the fields of the state record that do not come from the readings, such as links and prices. */
  stateFields: (agent: AgentSelf | undefined) => Promise<ContributedStateFields>;
  signer: RecordSigner;
  writes: RecordWrites;
  duplicates: Pick<DuplicateKeyGuard, "checkOwnBeacon">;
  registry: Pick<Registry, "admit">;
  peerRecords: Pick<PeerRecords, "nodes">;
  limits: CadenceLimits;
  observer: Pick<PublishTelemetry, "measured" | "joined" | "notJoined">;
  /** The node uses this name and address until a Consul agent responds. */
  standalone: { node: string; address: string };
}

/** A sidecar that has not reached Consul signs its records with this datacenter. */
const STANDALONE_DATACENTER = "standalone";

export class Publisher {
  constructor(private readonly deps: PublisherDeps) {}

  /** Publishes at each tick until the signal aborts, then waits for pending writes. Never rejects. */
  async run(signal: AbortSignal): Promise<void> {
    const { clock, limits, writes } = this.deps;
    await Promise.all([
      onTick(clock, limits.measureIntervalMs, (until) => this.publish(until))(signal),
      onTick(clock, limits.measureIntervalMs, (until) => writes.passTtl(until))(signal),
    ]);
    await writes.idle();
  }

  /** Measures, signs, and offers the records once. */
  async publish(signal: AbortSignal): Promise<void> {
    const { self, consulHealth, reader, stateFields, duplicates, writes } = this.deps;
    const agent = await this.#pollAgentAndJoin(signal);
    if (self.steppedDown) return;
    const readings = await reader.read(agent, signal);
    if (signal.aborted) return;
    const records = this.#sign(readings, await stateFields(agent));
    if (records === undefined) return;
    // The check for a duplicate key also runs while the agent is unreachable, because a pending write publishes the
    // newest record.
    if (await duplicates.checkOwnBeacon(records.beacon, signal)) writes.republish();
    else if (self.steppedDown) return;
    // If the token may not read /v1/agent/self, the node keeps publishing under the name that it joined with.
    if (agent !== undefined || (consulHealth.refused && self.joined)) writes.offer(records, signal);
  }

  /**
   * Polls the Consul agent, joins its cluster and returns its description of itself. If that fails, it returns
   * undefined, and a sidecar that is starting continues standalone.
   */
  async #pollAgentAndJoin(signal: AbortSignal): Promise<AgentSelf | undefined> {
    const { self, consulHealth, observer, standalone } = this.deps;
    const agent = await consulHealth.poll(signal);
    try {
      if (agent !== undefined && (await this.#join(agent, signal))) return agent;
    } catch (error) {
      if (!signal.aborted) observer.notJoined(error);
    }
    if (self.membership.state === "starting") {
      const node = { ...standalone, nodeId: "", datacenter: STANDALONE_DATACENTER };
      self.membership = { state: "standalone", node };
    }
    return undefined;
  }

  /** Returns false if the agent runs on another host. Rejects with ConsulError. */
  async #join(agent: AgentSelf, signal: AbortSignal): Promise<boolean> {
    const { self, writes, observer, peerRecords, limits } = this.deps;
    const change = await join(agent, this.deps, signal);
    if (change === "other-host") return false;
    if (change === "cluster") writes.resetForNewCluster();
    // Peers must learn a new address at once.
    if (change === "address") writes.republish();
    if (change !== undefined) observer.joined(agent);
    // Until the sidecars have been counted in KV, the number of gossip members serves as an upper bound.
    const sidecars = peerRecords.nodes?.size ?? agent.lanMembers;
    self.cadence = computeCadence(sidecars, writes.eventBytes, limits, agent.lanMembers);
    return true;
  }

  #sign(readings: Readings, extraFields: ContributedStateFields): SignedRecords | undefined {
    const { self, signer, registry, clock, observer } = this.deps;
    if (self.node === undefined) return undefined;
    let records: SignedRecords;
    try {
      records = signer.sign(self.node, readings, self.cadence.validityMs, extraFields);
    } catch (error) {
      const reason = errorMessage(error);
      self.problems.set(
        "record",
        error instanceof RecordError && error.field === "node"
          ? `the Consul agent's name ${JSON.stringify(self.node.node)} cannot be used. ` +
              "Give the agent a node_name of letters, digits, dots, dashes and underscores."
          : `its record is not valid. ${reason}`,
      );
      return undefined;
    }
    self.problems.set("record", undefined);
    self.newest = records;
    registry.admit(records.beacon, "self", clock.monoMs());
    observer.measured(readings, records, self.cadence);
    return records;
  }
}

export interface JoiningDeps {
  consul: Pick<ConsulApi, "kvGet">;
  self: Self;
  pin: Pick<OwnPin, "recover" | "isOwn">;
  advertiseAddr: string | undefined;
  /** Returns true if the agent with this gossip address runs on this host. Without the function, that is assumed. */
  isConsulHere?: ((member: string) => Promise<boolean>) | undefined;
}

/**
 * `cluster` means that the node has joined for the first time or through another agent, `address` that only its address
 * has changed, and undefined that nothing has changed. `other-host` means that it did not join, because the agent runs
 * on another host.
 */
export type JoinResult = "cluster" | "address" | "other-host" | undefined;

/**
 * Joins the cluster of the local Consul agent, which tells the sidecar its node name, datacenter and address. Updates
 * `self` from the agent's description of itself. It does not join through an agent on another host, because the sidecar
 * would pin its own key for that host. Rejects with ConsulError.
 */
export async function join(
  agent: AgentSelf,
  { consul, self, pin, advertiseAddr, isConsulHere }: JoiningDeps,
  signal: AbortSignal,
): Promise<JoinResult> {
  const { nodeName, nodeId, datacenter } = agent;
  const node = { node: nodeName, nodeId, datacenter, address: advertiseAddr ?? agent.address };
  const before = self.joined ? self.node : undefined;
  const isSameAgent = before?.node === nodeName && before.nodeId === nodeId && before.datacenter === datacenter;
  const isOtherHost =
    !isSameAgent &&
    advertiseAddr === undefined &&
    (await isConsulHere?.(agent.address)) === false &&
    !(await pin.isOwn(node, signal));
  self.problems.set("other-host", isOtherHost ? nodeName : undefined, { address: agent.address });
  if (isOtherHost) return "other-host";
  if (!isSameAgent || self.awaitsKey) self.awaitsKey = await pin.recover(node, self.awaitsKey, signal);
  if (!isSameAgent) {
    // The epoch must exceed that of the node's last record in KV, however old. Otherwise peers would reject new records
    // as outdated after the disk was restored from a backup.
    // Without read permission, the node joins with the epoch from its disk. Other errors make the caller retry.
    const stored = await undefinedOnError("permission", consul.kvGet(stateKey(nodeName), { signal }));
    const opened = verifyStoredState(stored?.value ?? null, node);
    if (opened.ok && self.isOwnKey(opened.verified.key.hex)) self.epoch.raiseAbove(opened.verified.record.epoch);
  }
  self.membership = { state: "joined", node, memberAddress: agent.address };
  if (!isSameAgent) return "cluster";
  return before.address === node.address ? undefined : "address";
}
