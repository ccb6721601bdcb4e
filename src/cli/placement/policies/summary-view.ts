/** Says in a terminal what a policy does, and whether it steers jobs. A pipe gets the formats of stored-policies.ts. */
import { placeTexts } from "../../../features/placement/targets/place-text.js";
import type { Target } from "../../../features/placement/targets/target.js";
import { amongOf, formatAmong } from "../../../policy/file/among.js";
import type { Policy } from "../../../policy/file/policy.js";
import type { TableOptions } from "../../terminal/columns.js";
import { printable } from "../../terminal/printable.js";
import { wrapWords } from "../../terminal/wrap.js";

export type SteeringState =
  | { state: "steers" | "pending" | "not-ranked" | "no-leader" | "invalid" }
  | { state: "blocked"; problem: string };

export interface PolicySummary {
  name: string;
  isShipped: boolean;
  purpose: string;
  steering: SteeringState;
  /** The targets as the leader has located them. */
  targets?: readonly Target[];
  /** The advice for a policy whose spread has only one side to choose from. */
  advice?: string | undefined;
}

/** The list shows the policies in this order. */
const STATE_TEXTS: Readonly<Record<SteeringState["state"], string>> = {
  invalid: "FAILS VERIFICATION",
  blocked: "its ranks are not updated",
  steers: "steers jobs",
  pending: "its ranks are being written",
  "not-ranked": "does not steer jobs",
  "no-leader": "no leader writes its ranks",
};

/** `policy` is undefined for a WebAssembly module. */
export function purposeText(policy: Policy | undefined): string {
  if (policy === undefined) return "A WebAssembly module ranks the nodes.";
  const among = formatAmong(amongOf(policy));
  const purpose = policy.description || scoringText(policy);
  return among === "" ? purpose : `${purpose} Ranks only the clients with ${among}.`;
}

function scoringText({ scoring: { weights } }: Policy): string {
  const terms = Object.entries(weights)
    .filter(([, weight]) => weight > 0)
    .sort(([, a], [, b]) => b - a);
  return `Ranks the nodes by ${terms.map(([name]) => name).join(", ")}.`;
}

export function policySummaryList(summaries: readonly PolicySummary[], { columns }: TableOptions): string {
  const order = ({ steering }: PolicySummary) => Object.keys(STATE_TEXTS).indexOf(steering.state);
  const indented = (text: string) => wrapWords(printable(text), columns - 2).map((line) => `  ${line}`);
  const entries = summaries
    .toSorted((a, b) => order(a) - order(b))
    .flatMap(({ name, isShipped, purpose, steering, targets }) => [
      `${printable(name)}${isShipped ? " (shipped)" : ""}: ${STATE_TEXTS[steering.state]}`,
      ...[purpose, ...placeTexts(targets)].flatMap(indented),
      ...(steering.state === "blocked" ? indented(`The placement leader says: ${steering.problem}`) : []),
    ]);
  const advice =
    "To steer a job, paste the output of `hypercore policy render NAME` into the job. " +
    "`hypercore policy get NAME` prints a policy, and --json adds hashes and signers to this list.";
  return [...entries, "", ...wrapWords(advice, columns)].join("\n");
}

/** Says what follows from storing the policy. */
export function steeringText({ name, steering, advice }: Pick<PolicySummary, "name" | "steering" | "advice">): string {
  const paste = `Paste the output of \`hypercore policy render ${name}\` into your job.${advice ? ` ${advice}` : ""}`;
  switch (steering.state) {
    case "steers":
      return `Nomad shows the ranks. ${paste}`;
    case "pending":
      return `The policy steers jobs once the placement leader has written its ranks. ${paste}`;
    case "blocked":
      return `The policy's ranks are not updated. The placement leader says: ${printable(steering.problem)}`;
    case "not-ranked":
      return "The policy steers no jobs, because the setting --nomad-policies does not include its name.";
    case "no-leader":
      return "The policy steers no jobs yet, because there is no placement leader. Run `hypercore install`.";
    case "invalid":
      return "The stored policy fails verification.";
  }
}
