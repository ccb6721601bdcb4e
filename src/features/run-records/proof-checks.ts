/**
 * PROOF_VERIFY: whether a hash is that of the newest run record of a workload, by its node's signed state. Files are
 * verified by beacon/proofs/proof-file.ts.
 */
import { isTrusted, type NodeView, registryHash } from "../../beacon/trust/node-view.js";

export interface ProofCheck {
  /** Whether a trusted node has this hash for the workload in its signed state. */
  newest: boolean;
  registryHash: string;
}

export class ProofCheckError extends Error {
  override readonly name = "ProofCheckError";
  readonly code = "not-found";
}

type Result = "newest" | "not-newest" | "not-found";

export class ProofChecks {
  constructor(
    private readonly nodes: () => Promise<NodeView[]>,
    private readonly clock: { monoMs(): number },
    private readonly onChecked: (result: Result, elapsedMs: number) => void,
  ) {}

  /** `workload`: Nomad's allocation or job; `proofHash`: hex. Rejects with ProofCheckError, and as `nodes` does. */
  async check(workload: string, proofHash: string): Promise<ProofCheck> {
    const startedMs = this.clock.monoMs();
    const report = (result: Result): void => this.onChecked(result, this.clock.monoMs() - startedMs);
    const views = await this.nodes();
    const named = views
      .flatMap(({ trust, state }) => (isTrusted(trust) ? (state?.record.workloads ?? []) : []))
      .filter(({ id, job }) => id === workload || job === workload);
    if (named.length === 0) report("not-found");
    if (named.length === 0) throw new ProofCheckError(`no trusted node runs ${JSON.stringify(workload)}`);
    const wanted = proofHash.toLowerCase();
    const newest = named.some(({ proof }) => proof?.hash === wanted);
    report(newest ? "newest" : "not-newest");
    return { newest, registryHash: registryHash(views) };
  }
}
