/**
 * Says in fixed words what to do about a row. Every local user can open the web UI, and a reason's own sentences can quote
 * a job file, which can hold secrets.
 */
import type { JobName } from "../../../../agents/nomad/job-name.js";
import { skipText } from "../../../../agents/nomad/steering/selection.js";
import { withRealNames } from "../../explain/row/real-names.js";
import { fixedWordsOf, withLabel } from "../../explain/row/reasons.js";
import type { MoveState } from "../../explain/row/row.js";
import type { LabelledState } from "../../explain/row/words.js";
import { SEE_DETAILS } from "../../moves/stay-reason.js";

/** Adds the reason's label, and replaces its text with its remedy, which is empty if the group only has to wait. */
export function withRemedy(state: MoveState | null, job: JobName, policy?: string | null): LabelledState | null {
  if (state?.reason === undefined) return state && withLabel(state);
  const { code } = state.reason;
  const remedy = state.code === "not-selected" ? skipText(code, job) : fixedWordsOf(code).remedy;
  const text = remedy ?? (state.code === "blocked" ? SEE_DETAILS : "");
  return withLabel({ ...state, reason: { code, text: withRealNames(text, job, policy) } });
}
