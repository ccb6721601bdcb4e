/** Words the advice for a job that depends on several services, such as a database and a cache. */
import { quoteForShell } from "../../../base/text/shell-word.js";
import { parseSelector, selectorName } from "../../../policy/file/service-selector.js";

export const ONE_TARGET_ADVICE =
  "IBRL can keep a job near only one service, so choose the service to which the " + "job makes the most round trips.";

const MAX_NAME_LENGTH = 64;

/** Advises a new policy for this target, because replacing the present one would discard its owner's edits. */
export function oneTargetText(selector: string): string {
  const { service, namespace, subnets } = parseSelector(selector);
  const policy = `near-only-${service}`.slice(0, MAX_NAME_LENGTH);
  const flags = [
    `--near ${quoteForShell(selectorName(selector))}`,
    ...(namespace === undefined ? [] : [`--provider nomad --namespace ${namespace}`]),
    ...(subnets === undefined ? [] : [`--subnets ${quoteForShell(subnets.join())}`]),
  ];
  return (
    `${ONE_TARGET_ADVICE} For example, run \`hypercore policy put ${policy} ${flags.join(" ")}\`, ` +
    "and use that policy in the job."
  );
}
