/** Reads traffic reports and monthly totals from a sidecar or from Consul, and verifies them. */
import type { ConsulApi } from "../../agents/consul/api.js";
import { consulSettingsFrom } from "../../agents/consul/settings.js";
import { MAX_RESPONSE_BYTES } from "../../api/client/client.js";
import { type CallOptions, streamOverGrpc } from "../../api/client/grpc-call.js";
import { BillsDefinition } from "../../api/messages/service-definition.js";
import { isWithinQuery } from "../../beacon/proofs/monthly-total.js";
import { verifyStatement } from "../../beacon/records/envelope.js";
import { type Rotation, verifyRotation } from "../../beacon/records/rotation.js";
import { AllowListStore } from "../../beacon/trust/allow-list.js";
import { isTrusted, type NodeView } from "../../beacon/trust/node-view.js";
import { PIN_TERMS } from "../../beacon/trust/pin-terms.js";
import { type BillQuery, readStoredUsage } from "../../features/traffic/bill/stored-usage.js";
import {
  type BilledNode,
  NODE_STATES,
  type NodeKeys,
  type NodeUsage,
  VerifiedUsage,
} from "../../features/traffic/bill/verify.js";
import type { ibrl } from "../../proto/messages.js";
import type { SourceFlags } from "../command/flags/flags.js";
import { type CheckedStatements, toCheckedStatements } from "./usage-statements.js";
import { readerTrustFromFlags, readNodes, withSource } from "../sources/source.js";
import { readAllowListDocument } from "../sources/allow-list-document.js";

const FIRST_NODE_TIMEOUT_MS = 30_000;

/** Rejects with UsageError, ApiError or ConsulError. */
export function readStatementsFromCluster(flags: SourceFlags, query: BillQuery): Promise<CheckedStatements> {
  return withSource(flags, async (source) => {
    const { endpoint } = source;
    const readAtMs = Date.now();
    const verified = new VerifiedUsage();
    const nodes: BilledNode[] = [];
    const assumedJobless: string[] = [];
    const rotations: Rotation[] = [];
    let views: NodeView[] | undefined;
    const stored =
      endpoint.kind === "consul"
        ? readFromConsul(endpoint.consul, flags, query)
        : readFromSidecar(endpoint.options, query);
    for await (const {
      documents,
      trustedKey,
      rotations: pinnedRotations,
      terms,
      isAssumedJobless,
      ...node
    } of stored) {
      if (isAssumedJobless) {
        assumedJobless.push(node.node);
        continue;
      }
      // A token that may not read the pins trusts a running node on first use.
      const needsBeacon = trustedKey === undefined && documents.length > 0;
      const keys = needsBeacon
        ? keysOfBeacon(node, (views ??= await readNodes(source)))
        : { trustedKey, rotations: pinnedRotations };
      verified.addNode({ documents, terms, ...node, ...keys });
      nodes.push(node);
      rotations.push(...keys.rotations);
    }
    verified.months = verified.months.filter(({ record }) => isWithinQuery(record, query));
    const scope = { fromMs: query.fromMs, toMs: query.toMs, readAtMs, nodes, assumedJobless };
    return toCheckedStatements(verified, rotations, scope);
  });
}

function keysOfBeacon({ node, datacenter }: BilledNode, views: readonly NodeView[]): NodeKeys {
  const view = views.find((one) => one.name === node && one.datacenter === datacenter && isTrusted(one.trust));
  return { trustedKey: view?.beacon?.key.hex, rotations: view?.rotations ?? [] };
}

async function* readFromConsul(consul: ConsulApi, flags: SourceFlags, query: BillQuery): AsyncGenerator<NodeUsage> {
  const { mode, operators, file } = await readerTrustFromFlags(flags);
  const datacenter = flags.datacenter ?? consulSettingsFrom(process.env).datacenter ?? (await consul.self()).datacenter;
  const lists = new AllowListStore(operators);
  const listed = lists.hasOperator ? await readAllowListDocument(consul, datacenter) : null;
  for (const document of [file, listed?.document]) if (document !== undefined) lists.offer(document, datacenter);
  yield* readStoredUsage({ consul, datacenter, trust: { mode, lists }, pins: [], nowMs: Date.now() }, query);
}

async function* readFromSidecar(sidecar: CallOptions, query: BillQuery): AsyncGenerator<NodeUsage> {
  const range = { node: query.node ?? "", from_ms: query.fromMs, to_ms: query.toMs };
  const request = { range, monthly_totals: query.monthlyTotals !== "never", with_assumed_jobless: true };
  const limits = { maxBytes: MAX_RESPONSE_BYTES, firstMs: FIRST_NODE_TIMEOUT_MS };
  for await (const message of streamOverGrpc(BillsDefinition.Read, request, sidecar, limits))
    yield decodeNodeUsage(message);
}

function decodeNodeUsage(message: ibrl.v1.NodeUsage.$Properties): NodeUsage {
  const none = new Uint8Array();
  const terms = verifyStatement(PIN_TERMS, message.pin_terms ?? none);
  return {
    node: message.node ?? "",
    datacenter: message.datacenter ?? "",
    state: NODE_STATES.find((state) => state === message.state) ?? "stopped",
    isAssumedJobless: message.assumed_jobless === true,
    trustedKey: message.trusted_key || undefined,
    rotations: (message.rotations ?? []).flatMap((sealed) => {
      const opened = verifyRotation({ byOld: sealed.by_old ?? none, byNew: sealed.by_new ?? none });
      return opened.ok ? opened.rotation : [];
    }),
    terms: terms.ok ? terms.signed : undefined,
    documents: (message.documents ?? []).map(({ name, value }) => ({ name: name ?? "", value: value ?? none })),
  };
}
