import { printable } from "../../cli/terminal/printable.js";
import { WorkloadCommand, workloadIdArgument } from "../../cli/placement/spawn/workload-command.js";
import { CONTROLLER_TASK_HELP } from "../../cli/command/task-advice.js";

export default class ClusterStop extends WorkloadCommand {
  static override summary = "Stop a spawned workload.";
  static override description =
    "The command stops a workload that `cluster spawn` or `cluster run` has started." + CONTROLLER_TASK_HELP;
  static override examples = this.examplesWith("ibrl-1f2e3d4c5b6a79880011");
  static override args = workloadIdArgument.args;
  static override flags = workloadIdArgument.flags;
  protected override readonly changesCluster = true;

  async run() {
    const { args, flags } = await this.parse(ClusterStop);
    const node = await this.withWorkloadClient(flags, (client, timeoutMs) => client.stop(args.id, timeoutMs));
    this.log(printable(`stopped ${args.id}${node.name ? ` on ${node.name}` : ""}`));
    return { schemaVersion: 1, id: args.id, node: node.name ?? "", nodeId: node.id ?? "" };
  }
}
