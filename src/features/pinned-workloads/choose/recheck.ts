/**
 * Checks a selected node once more, just before work is sent there. The node list can be a few seconds old, so Consul's
 * catalog and the signed node record are read again in `consistent` mode. If this sidecar has a certificate, the node's
 * own sidecar must respond too.
 */
import type { ConsulApi } from "../../../agents/consul/api.js";
import type { NomadJobs } from "../../../agents/nomad/api.js";
import {
  DISCARD_PORT,
  NETWORK_CHECK_ID,
  parseSignedDocument,
  stateKey,
} from "../../../beacon/records/consul-documents.js";
import { verifyRecord, STATE, type Verified } from "../../../beacon/records/envelope.js";
import type { NodeState } from "../../../beacon/records/record.js";
import type { NodeView } from "../../../beacon/trust/node-view.js";
import type { Clock } from "../../../runtime/clock.js";
import { readInstances } from "../../../sidecar/watch/catalog.js";
import type { HostPort } from "../../../runtime/settings/settings.js";
import { undefinedOnError } from "../../../agents/agent-error.js";
import type { Deadline } from "../deadline.js";
import { hasSimultaneousStopFix, planStopOnDisconnect } from "../job/client-stops.js";
import type { StopClaims } from "../job/stop-claims.js";
import type { PlacementSettings } from "../../placement/settings.js";
import type { NodeChoice, SelectionRequest } from "./node-selection.js";

/**
 * Asks a node's sidecar to prove that it has the key of its node record. Resolves with the reason if it fails to, and
 * with undefined if it succeeds or the result is inconclusive. Never rejects.
 */
export type PeerCheck = (at: HostPort, state: Verified<NodeState>, signal: AbortSignal) => Promise<string | undefined>;

type CheckedJob = Pick<SelectionRequest, "job" | "driver" | "dryRun"> & { allowOverlap: boolean; copies?: number };

export interface ChosenNodeCheckDeps {
  consul: Pick<ConsulApi, "kvGet" | "serviceInstances" | "nodes">;
  nomad: Pick<NomadJobs, "node" | "serverVersions" | "stopsOnClient">;
  stopClaims: Pick<StopClaims, "claim">;
  clock: Pick<Clock, "nowMs">;
  settings: Pick<PlacementSettings, "stopOnClientAfterMs">;
  /** The check is undefined if this sidecar has no certificate to present to a peer. */
  checkPeer: PeerCheck | undefined;
}

export class ChosenNodeCheck {
  constructor(private readonly deps: ChosenNodeCheckDeps) {}

  /**
   * Returns why the chosen node cannot run the workload now, or undefined if it can. If the workload must never run
   * twice, it also sets `choice.stop`. Rejects with ConsulError or NomadError.
   */
  async check(
    choice: NodeChoice,
    { job, driver, dryRun, allowOverlap, copies = 1 }: CheckedJob,
    deadline: Deadline,
  ): Promise<string | undefined> {
    const { nomad, stopClaims, settings } = this.deps;
    const { node, nomadNodeId } = choice;
    const problem = await this.findNodeProblem(node, deadline.signal);
    if (problem !== undefined) return problem;
    const client = await undefinedOnError("not-found", nomad.node(nomadNodeId, deadline));
    if (client === undefined) return `Nomad no longer has its client ${nomadNodeId}`;
    // The node's signed record names this Nomad client, and the client must name the node too. The client's word alone
    // is not enough, because any client can claim to run beside any Consul node.
    const beside = client.attributes.get("unique.consul.name");
    if (beside !== node.name)
      return `its Nomad client ${nomadNodeId} reports ${beside === undefined ? "no Consul agent" : `a different Consul node, ${beside}`}`;
    if (!client.eligible) return `its Nomad client is not accepting work (status ${client.status})`;
    const found = client.drivers.get(driver);
    if (found?.detected !== true || !found.healthy) return `its Nomad client has no healthy driver ${driver}`;
    if (allowOverlap) return undefined;
    const claim = (minMs: number, takenMs: readonly number[]) =>
      stopClaims.claim({ job, nomadNodeId }, minMs, takenMs, deadline.signal);
    const stop = await planStopOnDisconnect(
      nomad,
      client,
      settings.stopOnClientAfterMs,
      deadline,
      dryRun ? undefined : claim,
    );
    if (typeof stop === "string") return stop;
    const sharesTimeout = copies > 1 && !hasSimultaneousStopFix(client.attributes.get("nomad.version") ?? "");
    choice.stop = sharesTimeout ? { ...stop, withinMs: Infinity } : stop;
    return undefined;
  }

  /**
   * Returns why the node cannot be used according to Consul and its sidecar, or undefined if it can. Rejects with
   * ConsulError.
   */
  async findNodeProblem(view: NodeView, signal: AbortSignal): Promise<string | undefined> {
    const { consul, clock } = this.deps;
    const options = { consistency: "consistent", signal } as const;
    const [{ value: instances }, { value: entry }] = await Promise.all([
      readInstances(consul, { ...options, node: view.name }),
      consul.kvGet(stateKey(view.name), options),
    ]);
    const instance = instances.find(({ node }) => node === view.name);
    if (instance === undefined) return "its sidecar is no longer in Consul's catalog";
    if (instance.excessive === true) return "its entries in Consul's catalog exceed IBRL's limit for one node";
    // The sidecar's Consul check for network quality is ignored here. Node selection has already considered the
    // network, and takes a node with a bad one only as a last resort.
    const failing = instance.checks.find(({ id, status }) => status !== "passing" && id !== NETWORK_CHECK_ID);
    if (failing !== undefined) return `Consul's check ${failing.id} is ${failing.status}`;
    const document = entry === null ? null : parseSignedDocument(entry.value);
    if (document === null) return "it has no signed node record in Consul KV";
    const opened = verifyRecord(STATE, document.sealed, {
      nowMs: clock.nowMs(),
      datacenter: view.datacenter,
      node: view.name,
    });
    if (!opened.ok) return `its node record fails verification: ${opened.reason}: ${opened.detail}`;
    if (opened.verified.key.hex !== view.beacon?.key.hex)
      return "its node record and its beacon are signed with different keys";
    if (opened.verified.record.nomadNodeId !== view.state?.record.nomadNodeId) return "its Nomad client has changed";
    return instance.port === 0 || instance.port === DISCARD_PORT
      ? undefined
      : this.deps.checkPeer?.({ host: instance.address, port: instance.port }, opened.verified, signal);
  }
}
