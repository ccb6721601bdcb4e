/** Fills the placeholders in the commands of a remedy, so that they can be pasted. It is pure. */
import type { JobName } from "../../../../agents/nomad/job-name.js";
import { quoteForShell } from "../../../../base/text/shell-word.js";
import { jobText } from "../../moves/move-step.js";
import { jobArguments } from "../group-notes.js";

const PLACEHOLDERS =
  /\b(job status JOB|cluster explain JOB|policy render POLICY|(?:--follow-namespace|--rebalance) NAMESPACE)\b/g;

/** Without a policy, its placeholder stays. */
export function withRealNames(text: string, job: JobName, policy?: string | null): string {
  const nameFor = (command: string) => {
    if (command.endsWith("NAMESPACE")) return quoteForShell(job.namespace);
    if (command.endsWith("POLICY")) return policy ? quoteForShell(policy) : "POLICY";
    return command.startsWith("job") ? jobArguments(job) : quoteForShell(jobText(job));
  };
  return text.replace(PLACEHOLDERS, (command) => command.replace(/[A-Z]+$/, () => nameFor(command)));
}
