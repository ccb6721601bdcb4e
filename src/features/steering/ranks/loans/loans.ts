/**
 * Decides which clients borrow their ranks, and until when. A new client has no measurements yet, so it gets a
 * provisional rank from its neighbours. The code calls that a loan, and one loan covers all policies.
 */
import { type ConsulApi, ConsulError } from "../../../../agents/consul/api.js";
import { forEachConcurrently } from "../../../../base/for-each-concurrently.js";
import type { ClientDetails } from "../../../../agents/nomad/admin/clients.js";
import type { NomadConnection } from "../../../../agents/nomad/connect.js";
import type { LinkView } from "../../../../beacon/quality/links.js";
import { MIN_PROBES_TO_JUDGE_LINK } from "../../../../beacon/quality/peer-measurements.js";
import { isInService, isRejected, type NodeView } from "../../../../beacon/trust/node-view.js";
import { type InstallScope, reasonIncapable, reasonOutOfScope } from "../../../placement/install/scope.js";
import { readStoredScope } from "../../../placement/install/stored-scope.js";
import type { ClientMetadata } from "../client-metadata.js";
import type { RankedClient } from "../rank.js";

const MAX_LOAN_MS = { afterFirstRecord: 300_000, withoutInstall: 600_000 };
/** Nomad can start before Consul, and a reused name is in conflict until its new key is pinned. */
const IDENTITY_GRACE_MS = 60_000;
const MAX_READ_INTERVAL_MS = 600_000;
const MAX_CONCURRENT_READS = 4;

export interface LoansDeps {
  consul: Pick<ConsulApi, "kvGet" | "nodeEntry">;
  nomad: Pick<NomadConnection, "clientDetails">;
  metadata: Pick<ClientMetadata, "hasJoinedRankedCluster">;
}

export interface Loan {
  /** The latest end in Unix time. It is Infinity while the client waits for its sidecar. */
  endsAtMs: number;
  /** The zone that the client's sidecar will sign. */
  label?: string | undefined;
}

/** The times other than `endsAtMs` are monotonic. */
interface TrackedLoan extends Loan {
  seenAtMs: number;
  nextReadAtMs: number;
  /** The last time at which the client had a Consul node, and no refused key. */
  identifiedAtMs: number;
  details?: ClientDetails | undefined;
}

interface LoanView {
  datacenter: string;
  atMs: number;
  nowMs: number;
  /** Each client with the node that it claims, whether or not that node has signed its ID. */
  clients: readonly RankedClient[];
  nodes: readonly NodeView[];
  links: () => readonly LinkView[];
  warned: ReadonlyMap<string, string>;
  failing: ReadonlySet<string>;
}

export class Loans {
  /** A loan that has ended stays here until Nomad shows the client without its mark. */
  #byClient = new Map<string, TrackedLoan>();

  constructor(private readonly deps: LoansDeps) {}

  /** Returns the running loans by the client's ID. Rejects with ConsulError or NomadError. */
  async update(view: LoanView, signal: AbortSignal): Promise<Map<string, Loan>> {
    const { consul, metadata } = this.deps;
    const { datacenter, atMs, nowMs } = view;
    const tracked = view.clients
      .filter(({ id, ranks, loanEndsAtMs }) =>
        ranks.size > 0 ? loanEndsAtMs !== undefined : metadata.hasJoinedRankedCluster(id),
      )
      .map((client) => ({ client, loan: this.#byClient.get(client.id) ?? track(client, atMs) }));
    this.#byClient = new Map(tracked.map(({ client, loan }) => [client.id, loan]));
    const running = tracked.filter(({ loan }) => loan.endsAtMs > nowMs);
    if (running.length === 0) return new Map();

    const install = await readStoredScope(consul, datacenter, { signal });
    await forEachConcurrently(running, MAX_CONCURRENT_READS, async ({ client, loan }) => {
      if (atMs >= loan.nextReadAtMs) await this.#read(client, loan, atMs, signal);
      const node = view.nodes.find(({ name }) => name === client.node);
      if (client.node !== undefined && !(node && isRejected(node.trust))) loan.identifiedAtMs = atMs;
      const isOver = view.failing.has(client.id) || atMs - loan.identifiedAtMs >= IDENTITY_GRACE_MS;
      const limitsMs = [
        limitByInstallMs(loan.details, install?.scope, datacenter),
        limitBySidecarMs(client, node, view),
      ];
      loan.endsAtMs = Math.min(loan.endsAtMs, nowMs + (isOver ? 0 : Math.min(...limitsMs)));
    });
    return new Map([...this.#byClient].filter(([, { endsAtMs }]) => endsAtMs > nowMs));
  }

  /** A node's label can reach the catalog after the node, so the reads repeat with exponential backoff. */
  async #read({ id, node }: RankedClient, loan: TrackedLoan, atMs: number, signal: AbortSignal): Promise<void> {
    const { consul, nomad } = this.deps;
    loan.details = await nomad.clientDetails(id);
    const entry = node === undefined ? null : await consul.nodeEntry(node, { signal }).catch(nullIfRefused);
    loan.label = entry?.nodeZone ?? loan.details?.zone;
    loan.nextReadAtMs = atMs + Math.min(atMs - loan.seenAtMs, MAX_READ_INTERVAL_MS);
  }
}

/** A client can claim any name, and one that Consul refuses must not hold up the ranks of the others. */
function nullIfRefused(error: unknown): null {
  if (error instanceof ConsulError && !error.transient) return null;
  throw error;
}

function track({ loanEndsAtMs = Infinity }: RankedClient, atMs: number): TrackedLoan {
  return { endsAtMs: loanEndsAtMs, seenAtMs: atMs, nextReadAtMs: atMs, identifiedAtMs: atMs };
}

/**
 * Returns how long a loan may last. It has no limit for a client that the install covers, because that client's sidecar
 * may be waiting for an operator. If the loan expired, jobs would gather on the old clients.
 */
function limitByInstallMs(client: ClientDetails | undefined, scope: InstallScope | undefined, datacenter: string) {
  if (client === undefined || scope === undefined) return MAX_LOAN_MS.withoutInstall;
  const withConsul = { ...client, consulDatacenter: datacenter };
  return (reasonOutOfScope(client, scope) ?? reasonIncapable(withConsul, datacenter, scope)) ? 0 : Infinity;
}

function limitBySidecarMs({ id }: RankedClient, node: NodeView | undefined, view: LoanView): number {
  if (node?.state === undefined) return Infinity;
  const { nomadNodeId, nodeId } = node.state.record;
  // A sidecar that cannot read Nomad signs no client's ID. Any other record is from an earlier machine of that name.
  if (nomadNodeId === undefined ? nodeId !== node.id : nomadNodeId !== id) return Infinity;
  const isJudged = view.warned.has(node.name) || (nomadNodeId === id && isMeasured(node, view));
  return isJudged ? 0 : MAX_LOAN_MS.afterFirstRecord;
}

/** Half of the links suffice, because those to even newer nodes are always behind. The only sidecar has no peer to probe. */
function isMeasured(node: NodeView, { nodes, links }: LoanView): boolean {
  if (!nodes.some((other) => other !== node && other.state !== undefined && isInService(other))) return true;
  const timed = links().filter(({ a, b, rtt }) => rtt !== undefined && (a.name === node.name || b.name === node.name));
  const settled = timed.filter(({ fromA, fromB }) =>
    [fromA, fromB].every((end) => end?.report.rtt === undefined || end.report.received >= MIN_PROBES_TO_JUDGE_LINK),
  );
  return settled.length >= Math.max(1, timed.length / 2);
}
