import { Flags } from "@oclif/core";
import { WorkloadCommand } from "../../cli/placement/spawn/workload-command.js";
import { spawnRequest, workloadFlags } from "../../cli/placement/spawn/workload-flags.js";
import { explainSpawn } from "../../cli/placement/decisions/stored-decision.js";
import { printSpawnWarnings, spawnDocument, spawnLines } from "../../cli/placement/spawn/spawn-view.js";
import { CONTROLLER_TASK_HELP } from "../../cli/command/task-advice.js";

export default class ClusterSpawn extends WorkloadCommand {
  static override summary = "Run a workload on the best node, as a Nomad job.";
  static override description =
    "The policy ranks the nodes. If the workload does not start on the best node, IBRL tries the next node. " +
    "If the workload starts on no node, nothing is left running. To run a program once, use `cluster run`. " +
    "docs/how-to/spawn-a-workload.md lists the formats of --image-ref." +
    CONTROLLER_TASK_HELP;
  static override examples = this.examplesWith(
    "--image-ref nginx:1.27 --ports 8080:80 --policy policy.json",
    "--image-ref 'exec:///usr/bin/python3?arg=-m&arg=http.server&arg=8080' --ports 8080:8080 --dry-run",
  );
  static override flags = {
    ...workloadFlags,
    "dry-run": Flags.boolean({
      summary: "Show the placement decision and Nomad's plan, without starting the workload.",
    }),
    "allow-overlap": Flags.boolean({
      summary:
        "If the node fails, restart the workload after about 8 s instead of 45 s or more. " +
        "The old and the new allocation can then both run for a short time.",
    }),
  };
  protected override readonly changesCluster = true;

  async run() {
    const { flags } = await this.parse(ClusterSpawn);
    const request = await spawnRequest(flags, { dry_run: flags["dry-run"], allow_overlap: flags["allow-overlap"] });
    const answer = await this.withWorkloadClient(flags, (client, timeoutMs) => client.spawn(request, timeoutMs));
    printSpawnWarnings(answer);
    return this.show(spawnDocument(answer, await explainSpawn(answer, request.policy)), spawnLines);
  }
}
