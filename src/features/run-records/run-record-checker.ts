/**
 * Serves PROOF_VERIFY: checks a hash against the newest run record that a workload's node names in its signed state.
 * Exported files of run records are verified by beacon/proofs/proof-file.ts instead.
 */
import { isTrusted, type NodeView, registryHash } from "../../beacon/trust/node-view.js";

export interface RunRecordCheck {
  /** True if a trusted node's signed state has this hash for the workload. */
  newest: boolean;
  registryHash: string;
}

export class ProofCheckError extends Error {
  override readonly name = "ProofCheckError";
  readonly code = "not-found";
}

type CheckOutcome = "newest" | "not-newest" | "not-found";

export class RunRecordChecker {
  constructor(
    private readonly nodes: () => Promise<NodeView[]>,
    private readonly clock: { monoMs(): number },
    private readonly onChecked: (result: CheckOutcome, elapsedMs: number) => void,
  ) {}

  /**
   * `workload` is a Nomad allocation ID or job ID, and `proofHash` is hex. Rejects with ProofCheckError if no trusted
   * node runs the workload.
   */
  async check(workload: string, proofHash: string): Promise<RunRecordCheck> {
    const startedMs = this.clock.monoMs();
    const report = (result: CheckOutcome): void => this.onChecked(result, this.clock.monoMs() - startedMs);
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
