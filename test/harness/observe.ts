/** Reads a running cluster for integration tests: Consul's catalog, and a sidecar's node list and metrics. */
import { parseSignedDocument, stateKey } from "../../src/beacon/records/consul-documents.js";
import { BEACON, STATE, verifyRecord, verifyStatement } from "../../src/beacon/records/envelope.js";
import type { LocalNode } from "../../src/dev/local-cluster.js";
import type { ConsulAgent } from "../../src/dev/agents/consul-agent.js";
import type { SidecarProcess } from "../../src/dev/agents/sidecar-process.js";
import { kvText } from "./tampering.js";

export interface ListedState {
  node: { id: string; ip: string; name: string; datacenter: string };
  trust: string;
  alive?: boolean;
  fault?: string;
  values_are_last?: boolean;
  beacon?: Record<string, unknown>;
  sealed_beacon?: string;
  sealed_state?: string;
}

export async function listed(sidecar: Pick<SidecarProcess, "getJson">): Promise<ListedState[]> {
  const { response } = await sidecar.getJson<{ response: { states?: ListedState[] } }>("/list");
  return response.states ?? [];
}

export async function listedNode(sidecar: SidecarProcess, name: string): Promise<ListedState> {
  const state = (await listed(sidecar)).find(({ node }) => node.name === name);
  if (state === undefined) throw new Error(`${name} is not listed`);
  return state;
}

/** Returns the node's signed state, or undefined if it has no valid one. */
export function stateIn({ node, sealed_state: sealed = "" }: ListedState, skewMs = 60_000) {
  const context = { node: node.name, datacenter: node.datacenter, nowMs: Date.now(), skewMs };
  const opened = verifyRecord(STATE, Buffer.from(sealed, "base64"), context);
  return opened.ok ? opened.verified.record : undefined;
}

/**
 * Returns the ID of the Nomad client in the node's state in Consul KV. `cluster spawn` skips a node until that ID is stored,
 * which can be seconds after the node's own sidecar lists it.
 */
export async function storedClientId({ consul, name }: LocalNode): Promise<string | undefined> {
  const document = parseSignedDocument(Buffer.from(await kvText(consul, stateKey(name))));
  const state = verifyStatement(STATE, document?.sealed ?? new Uint8Array());
  return state.ok ? state.signed.record.nomadNodeId : undefined;
}

/** Returns whether the node has signed that it stalls too much to measure. It then publishes no latency or loss. */
export function isTooBusy(listedState: ListedState): boolean {
  return stateIn(listedState)?.isTooBusy === true;
}

export interface Instance {
  Node: { Node: string; ID: string };
  Service: { ID: string; Meta: Record<string, string>; Tags: string[]; Address: string; Port: number };
  Checks: { CheckID: string; Status: string; Output: string }[];
}

/** Returns the sidecars' service instances from the agent's health endpoint. */
export function instances(consul: ConsulAgent): Promise<Instance[]> {
  return consul.getJson<Instance[]>("/v1/health/service/ibrl-beacon");
}

/** Verifies the beacon of a service instance for its node in dc1. Throws if verification fails. */
export function beaconIn({ Node, Service }: Instance) {
  const opened = verifyRecord(BEACON, Buffer.from(Service.Meta["ibrl-beacon"] ?? "", "base64"), {
    node: Node.Node,
    datacenter: "dc1",
    nowMs: Date.now(),
    skewMs: 60_000,
  });
  if (!opened.ok) throw new Error(`${Node.Node}: ${opened.detail}`);
  const { key, record } = opened.verified;
  return {
    key: key.hex,
    epoch: record.epoch,
    capabilities: record.capabilities,
    priceMicroUsdPerGb: record.priceMicroUsdPerGb,
  };
}

/** Returns the status of the health check of the node's sidecar, or undefined if the catalog has no such check. */
export async function sidecarCheck(consul: ConsulAgent, node: string): Promise<string | undefined> {
  const instance = (await instances(consul)).find(({ Node }) => Node.Node === node);
  return instance?.Checks.find(({ CheckID }) => CheckID.includes("ibrl-beacon"))?.Status;
}

/** Returns the sum of the metric's samples that have all of these labels, or undefined if there is no such sample. */
export async function metric(
  sidecar: Pick<SidecarProcess, "getText">,
  name: string,
  labels: Record<string, string> = {},
): Promise<number | undefined> {
  const samples = (await sidecar.getText("/metrics"))
    .split("\n")
    .filter((line) => line.startsWith(`${name} `) || line.startsWith(`${name}{`))
    .filter((line) => Object.entries(labels).every(([key, value]) => line.includes(`${key}="${value}"`)));
  return samples.length === 0
    ? undefined
    : samples.reduce((sum, line) => sum + Number(line.slice(line.lastIndexOf(" "))), 0);
}

export function sidecarOf(node: LocalNode | undefined): SidecarProcess {
  if (node?.sidecar == null) throw new Error("the cluster has no such node with a sidecar");
  return node.sidecar;
}
