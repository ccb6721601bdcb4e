/**
 * The publish loop. At each interval it asks the agent who this node is (joining.ts), measures, signs, and offers the
 * records to Consul (record-writes.ts).
 *
 *   alone ──the agent answers──▶ joined ──the first write is due──▶ publishing ──another process has the key──▶ stepped
 *   signs for itself               ▲         (first-write.ts)           │         (duplicate-key-guard.ts)      down
 *                                  └────────the agent is another────────┘
 */
import { RecordError } from "../../beacon/records/fields.js";
import type { Registry } from "../../beacon/trust/registry.js";
import type { AgentSelf } from "../../agents/consul/api.js";
import { onTick } from "../../runtime/loops.js";
import type { NodeReader, Readings } from "../measure/reading.js";
import type { SignedRecords } from "../self/self.js";
import type { PublishTelemetry } from "./publish-telemetry.js";
import type { PeerRecords } from "../watch/peer-records.js";
import type { ConsulHealth } from "../self/consul-health.js";
import { cadenceFor } from "../self/cadence.js";
import type { DuplicateKeyGuard } from "../watch/duplicate-key-guard.js";
import { join, type JoiningDeps } from "./joining.js";
import type { OwnPin } from "./own-key/own-pin.js";
import type { ExtraStateFields, RecordSigner } from "./record-signer.js";
import { RecordWrites, type RecordWritesDeps } from "./record-writes.js";

export interface PublisherDeps extends RecordWritesDeps, Pick<JoiningDeps, "advertiseAddr" | "isConsulHere"> {
  sources: Pick<ConsulHealth, "look" | "refused">;
  pin: Pick<OwnPin, "publish" | "recover" | "isOwn">;
  duplicates: DuplicateKeyGuard;
  signer: RecordSigner;
  registry: Pick<Registry, "admit">;
  peerRecords: Pick<PeerRecords, "nodes">;
  reader: NodeReader;
  /** Returns the fields of the state record that do not come from the readings, such as links and prices. */
  stateFields: () => Promise<ExtraStateFields>;
  observer: Omit<PublishTelemetry, "onDuplicateKey" | "nodeMetadata">;
  standalone: { node: string; address: string };
}

/** A sidecar that has not reached Consul signs its records with this datacenter. */
const STANDALONE_DATACENTER = "standalone";

export class Publisher {
  readonly writes: RecordWrites;

  constructor(private readonly deps: PublisherDeps) {
    this.writes = new RecordWrites(deps);
  }

  /** Publishes at each tick until the signal aborts, then waits for pending writes. Never rejects. */
  async run(signal: AbortSignal): Promise<void> {
    const { clock, limits } = this.deps;
    await Promise.all([
      onTick(clock, limits.measureIntervalMs, (until) => this.publish(until))(signal),
      onTick(clock, limits.measureIntervalMs, (until) => this.writes.passTtl(until))(signal),
    ]);
    await this.writes.idle();
  }

  /** Measures, signs, and offers the records once. */
  async publish(signal: AbortSignal): Promise<void> {
    const { self, sources, reader, stateFields: links, duplicates } = this.deps;
    const agent = await this.#askAgent(signal);
    if (self.steppedDown) return;
    const readings = await reader.read(agent, signal);
    if (signal.aborted) return;
    const records = this.#sign(readings, await links());
    if (records === undefined) return;
    // This check also runs while the agent is unreachable, because a pending write publishes the newest record.
    if (await duplicates.checkOwnBeacon(records.beacon, signal)) this.writes.republish();
    else if (self.steppedDown) return;
    // If the token may not read /v1/agent/self, the node keeps publishing under the name that it joined with.
    if (agent !== undefined || (sources.refused && self.joined)) this.writes.offer(records, signal);
  }

  async #askAgent(signal: AbortSignal): Promise<AgentSelf | undefined> {
    const { self, sources, observer, standalone, peerRecords, limits } = this.deps;
    const agent = await sources.look(signal);
    try {
      const news = agent && (await join(agent, this.deps, signal));
      if (agent !== undefined && news !== "other-host") {
        if (news === "cluster") this.writes.resetForNewCluster();
        // Peers must learn a new address at once.
        if (news === "address") this.writes.republish();
        if (news !== undefined) observer.joined(agent);
        const { lanMembers } = agent;
        // Until the sidecars have been listed, the number of members is an upper bound for theirs.
        const sidecars = peerRecords.nodes?.size ?? lanMembers;
        self.cadence = cadenceFor(sidecars, this.writes.eventBytes, limits, lanMembers);
        return agent;
      }
    } catch (error) {
      if (!signal.aborted) observer.notJoined(error);
    }
    self.node ??= { ...standalone, nodeId: "", datacenter: STANDALONE_DATACENTER };
    return undefined;
  }

  #sign(readings: Readings, extraFields: ExtraStateFields): SignedRecords | undefined {
    const { self, signer, registry, clock, observer } = this.deps;
    if (self.node === undefined) return undefined;
    let records: SignedRecords;
    try {
      records = signer.sign(self.node, readings, self.cadence.validityMs, extraFields);
    } catch (error) {
      const reason = error instanceof Error ? error.message : String(error);
      self.problems.set(
        "record",
        error instanceof RecordError && error.field === "node"
          ? `the Consul agent's name ${JSON.stringify(self.node.node)} cannot be used. Give the agent a node_name of letters, digits, dots, dashes and underscores.`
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
