/**
 * Caches the results that take long to compute for a large cluster: its probed links and its reputations. A sidecar
 * owns one cache, because it lists the cluster again and again from mostly the same records.
 */
import type { NodeView } from "../trust/node-view.js";
import { type LinkView, measuredLinks } from "./links.js";
import { reputationHash } from "./reputation-document.js";
import { type Reputations, reputationsFrom, SCORING_RULES_VERSION, type TrustedRecords } from "./reputation.js";

interface CachedReputations {
  /** A text with the rules' version and all records from which the reputations were computed. */
  inputs: string;
  reputations: Reputations;
  hash?: string;
}

export class ClusterCache {
  /** Keyed by the first element of each array of node views, so that an entry is garbage-collected with its array. */
  readonly #links = new WeakMap<NodeView, { views: readonly NodeView[]; links: readonly LinkView[] }>();
  #reputations: CachedReputations | undefined;

  /** Returns the links that were stored for exactly these view objects, or else computes them. */
  links(views: readonly NodeView[], nowMs: number): readonly LinkView[] {
    const cached = views[0] && this.#links.get(views[0]);
    const isHit = cached?.views.length === views.length && views.every((view, i) => view === cached.views[i]);
    return isHit ? cached.links : measuredLinks(views, nowMs);
  }

  storeLinks(views: readonly NodeView[], links: readonly LinkView[]): void {
    if (views[0] !== undefined) this.#links.set(views[0], { views, links });
  }

  /** Computes the reputations again only if the records differ from those of the last call. */
  reputations(records: TrustedRecords): Reputations {
    return this.#getOrComputeReputations(records).reputations;
  }

  reputationHash(records: TrustedRecords): string {
    const entry = this.#getOrComputeReputations(records);
    return (entry.hash ??= reputationHash(entry.reputations));
  }

  #getOrComputeReputations(records: TrustedRecords): CachedReputations {
    const { states, rotations, rules = SCORING_RULES_VERSION } = records;
    const inputs = [
      rules,
      ...states.map(({ hash }) => hash),
      ...rotations.map(({ oldKey, newKey }) => oldKey + newKey),
    ].join();
    if (this.#reputations?.inputs !== inputs) this.#reputations = { inputs, reputations: reputationsFrom(records) };
    return this.#reputations;
  }
}
