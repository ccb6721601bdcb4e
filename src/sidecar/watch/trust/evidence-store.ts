/**
 * Stores signed records that contradict each other, one case for each kind, node and key. A full store only logs new
 * cases until an operator moves the file away, so that an attacker cannot push old evidence out.
 */
import type { Contradiction, Evidence } from "../../../beacon/trust/evidence.js";
import type { Clock } from "../../../runtime/clock.js";
import { errorMessage } from "../../../runtime/error-message.js";
import type { HealthLogger } from "../../../runtime/telemetry/health-log.js";
import type { Metrics } from "../../../runtime/telemetry/metrics.js";

const MAX_STORED_CASES = 256;
/** The limit for all stored records together. A single state can have 320 KiB. */
const MAX_BYTES = 4 * 1024 * 1024;

export interface EvidenceStoreDeps {
  /** The evidence that was loaded from disk at startup. */
  kept: readonly Evidence[];
  /** Throws if the disk fails. */
  write: (all: readonly Evidence[]) => void;
  clock: Pick<Clock, "nowMs">;
  metrics: Pick<Metrics, "evidenceKept">;
  logger: Pick<HealthLogger, "error">;
}

export class EvidenceStore {
  readonly #cases: Evidence[];
  readonly #seenIds: Set<string>;

  constructor(private readonly deps: EvidenceStoreDeps) {
    this.#cases = [...deps.kept];
    this.#seenIds = new Set(this.#cases.map(caseId));
  }

  all(): readonly Evidence[] {
    return this.#cases;
  }

  keep(found: Contradiction): void {
    const { clock, metrics, logger, write } = this.deps;
    const { kind, node } = found;
    const id = caseId(found);
    if (this.#seenIds.has(id)) return;
    this.#seenIds.add(id);
    const logNotStored = (reason: string) =>
      logger.error({ kind, node, reason }, "found signed records that contradict each other, but could not store them");
    if (this.#cases.length >= MAX_STORED_CASES || recordsSizeBytes([...this.#cases, found]) > MAX_BYTES) {
      logNotStored("the limit is reached: move evidence.json away");
      // The set of seen cases is bounded, so a case beyond the bound is logged each time that it occurs.
      if (this.#seenIds.size > 4 * MAX_STORED_CASES) this.#seenIds.delete(id);
      return;
    }
    this.#cases.push({ ...found, seenAtMs: clock.nowMs() });
    try {
      write(this.#cases);
      metrics.evidenceKept(kind);
      logger.error(
        { kind, node },
        "found signed records that contradict each other: `hypercore trust evidence` shows them",
      );
    } catch (error) {
      logNotStored(errorMessage(error));
    }
  }
}

/** Identifies a case by kind, node and key rather than by content, because each repeat has different bytes. */
function caseId({ kind, node, records, pinnedKey }: Contradiction): string {
  const last = records.at(-1);
  // The envelope begins with its key: 2 bytes of framing and 32 of key.
  const key = Buffer.from(last?.sealed.subarray(2, 34) ?? []).toString("hex");
  return `${kind} ${node} ${key} ${pinnedKey ?? ""} ${kind === "equivocation" ? (last?.purpose ?? "") : ""}`;
}

function recordsSizeBytes(cases: readonly Contradiction[]): number {
  return cases.flatMap(({ records }) => records).reduce((sum, { sealed }) => sum + sealed.length, 0);
}
