/**
 * Gives the reason in a group's row its label and its remedy. The web UI gets both from the server, because the table
 * of reasons would make its bundle too large.
 */
import { type FixedWords, stayRowOf } from "../../moves/stay-reason.js";
import { NEARNESS_TEXTS } from "../../planner/jobs/nearness.js";
import { FAILED_STARTS } from "./nearness.js";
import type { MoveState } from "./row.js";
import { type LabelledState, stateText } from "./words.js";

/** The reasons that only a row has, because the leader never gives them for an allocation. */
const ROW_REASONS: ReadonlyMap<string, FixedWords> = new Map(
  Object.entries({
    "move-failed": {
      label: "its move failed",
      remedy: "The group lacks an allocation. `nomad job status JOB` shows why its replacement is not healthy.",
    },
    "no-leader": { remedy: "Start a controller. `hypercore cluster leader` says why none leads." },
    "no-permission": {
      remedy: "Run `hypercore install --follow-namespace NAMESPACE`, and repeat the flag for each namespace.",
    },
    "ranks-frozen": { remedy: "`hypercore policy list` shows why the ranks are not updated." },
    "ranks-mismatch": {
      label: "ranks do not fit",
      remedy: "Rank only the clients that the job may use. `hypercore cluster explain JOB` has the commands.",
    },
    "no-near-client": {
      label: "no client near",
      remedy: `${NEARNESS_TEXTS["no-near-client"]} Repair one, or make it eligible.`,
    },
    [FAILED_STARTS.code]: { remedy: FAILED_STARTS.text },
    "unranked-node": { label: "a client has no rank", remedy: NEARNESS_TEXTS["unranked-node"] },
    "still-eligible": { label: "leaves once its faulty node is ineligible" },
    "not-planned": { label: "no move planned" },
    // --rebalance skips the group. The remedy is skipText(), which needs the job's name.
    "ibrl-job": { label: "IBRL's own" },
    "policy-target": { label: "a policy's database" },
    "stateful-server": { label: "Vault, Consul or Alertmanager" },
    "data-store": { label: "database, queue or cache" },
    "data-directory": { label: "keeps files" },
    "alloc-index": { label: "uses NOMAD_ALLOC_INDEX" },
    "long-kill-timeout": { label: "long kill_timeout" },
    "no-web-check": { label: "no HTTP or gRPC check" },
    "unpinned-image": { label: "no fixed image tag" },
    "unpinned-artifact": { label: "no fixed artifact version" },
  }),
);

export function fixedWordsOf(code: string): FixedWords {
  return stayRowOf(code) ?? ROW_REASONS.get(code) ?? {};
}

export function reasonLabel(code: string): string {
  return fixedWordsOf(code).label ?? code.replaceAll("-", " ");
}

export function withLabel(state: MoveState): LabelledState {
  return { ...state, reasonLabel: state.reason && reasonLabel(state.reason.code) };
}

export function moveStateText(state: MoveState, nowMs: number): string {
  return stateText(withLabel(state), nowMs);
}
