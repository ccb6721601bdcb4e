/** Tells the user of a workstation how to run a command that works only on a node. */

/** Only a controller starts and stops workloads, and only its token may read their logs. */
const CONTROLLER_COMMANDS = new Set(["cluster spawn", "cluster run", "cluster stop", "cluster logs"]);

/** The help of such a command ends with one of these paragraphs. */
export const SIDECAR_TASK_HELP =
  "\n\nAfter `hypercore install`, run this command in the task of a node's sidecar: " +
  "`nomad alloc exec ALLOC /local/hypercore ...`. `nomad job allocs -verbose hypercore-ibrl` lists each node's ALLOC.";
export const CONTROLLER_TASK_HELP =
  "\n\nAfter `hypercore install`, run this command in a controller's task: " +
  "`nomad alloc exec ALLOC /local/hypercore ...`. Take ALLOC from the group `controller` in " +
  "`nomad job allocs hypercore-ibrl-controller`.";

/** `command` has the command's words, as in "identity show". Each command line stands alone, so that it can be copied. */
export function taskAdvice(command: string, hasArguments = false): string {
  const line = `/local/hypercore ${command}${hasArguments ? " ..." : ""}`;
  if (CONTROLLER_COMMANDS.has(command))
    return [
      "After `hypercore install`, run this command in a controller's task:",
      `  nomad alloc exec ALLOC ${line}`,
      "To find ALLOC in the group `controller`, run:",
      "  nomad job allocs hypercore-ibrl-controller",
    ].join("\n");
  return [
    "Run this command on a node. After `hypercore install`, use a sidecar's task:",
    `  nomad alloc exec ALLOC ${line}`,
    "To find each node's ALLOC, run:",
    "  nomad job allocs -verbose hypercore-ibrl",
  ].join("\n");
}
