/** Notices when a target that should have one primary has several, as after a split brain. It does no I/O. */
import * as json from "../../../base/json/json-fields.js";
import { parseSelector } from "../../../policy/file/service-selector.js";
import { hasPrimaryTag, hostsOf } from "../../placement/targets/primaries.js";
import type { Target } from "../../placement/targets/target.js";
import { primariesText } from "../../placement/targets/wording.js";

type Expectation = ReturnType<typeof expectation.read>;
/** What the leader found when it first saw a healthy host after the `policy put` at `putAtMs`. */
export const expectation = json.object({ selector: json.text, putAtMs: json.time, isSingle: json.boolean });

export class PrimaryGuard {
  /**
   * Each is decided once for each `policy put`. If every round decided, an active/active pair would freeze for good after
   * one host's restart.
   */
  expectations: readonly Expectation[] = [];

  /** Returns a problem for each target with an unexpected second primary, and a warning for each with an accepted one. */
  review(targets: readonly Target[], putAtMs: number): Record<"problems" | "warnings", string[]> {
    const kept = this.expectations.filter((one) => one.putAtMs === putAtMs);
    const problems: string[] = [];
    const warnings: string[] = [];
    for (const target of targets.filter(({ selector }) => hasPrimaryTag(selector))) {
      const { selector } = target;
      const count = hostsOf(target).length;
      const expected = kept.find((one) => one.selector === selector);
      if (expected === undefined && count > 0) kept.push({ selector, putAtMs, isSingle: count === 1 });
      if (count < 2) continue;
      if (expected?.isSingle) problems.push(frozenText(target));
      else warnings.push(acceptedText(target));
    }
    this.expectations = kept;
    return { problems, warnings };
  }
}

function frozenText(target: Target): string {
  return (
    `${primariesText(target)}. The ranks are frozen, and may still favour the old primary. ` +
    "Remove that host's tag. To accept several primaries, repeat `hypercore policy put`."
  );
}

function acceptedText({ selector }: Target): string {
  return (
    `The policy accepts several hosts with the tag "${parseSelector(selector).tag}", ` +
    "so IBRL keeps updating the ranks even if an old primary still has that tag. " +
    "If that is not intended, repeat `hypercore policy put` once only one host has the tag."
  );
}
