import { Flags } from "@oclif/core";
import { WorkloadCommand } from "../../cli/command/workload-command.js";
import { spawnRequest, workloadFlags } from "../../cli/flags/workload-flags.js";
import { explainSpawn } from "../../cli/sources/kept-decision.js";
import { spawnDocument, spawnLines } from "../../cli/views/work/spawn-view.js";

export default class ClusterSpawn extends WorkloadCommand {
  static override summary = "Run a workload on the best node, as a Nomad job.";
  static override description =
    "The policy decides the order of the nodes. If the workload does not start on the best node, the next one is tried. If it starts on none, nothing is left running. " +
    "For a program that ends, use `cluster run`. docs/how-to/place-jobs.md lists the formats of --image-ref.";
  static override examples = this.usedWith(
    "--image-ref nginx:1.27 --ports 8080:80 --policy policy.json",
    "--image-ref 'exec:///usr/bin/python3?arg=-m&arg=http.server&arg=8080' --ports 8080:8080 --dry-run",
  );
  static override flags = {
    ...workloadFlags,
    "dry-run": Flags.boolean({ summary: "Show the decision and Nomad's plan. Start nothing." }),
    "allow-overlap": Flags.boolean({
      summary:
        "If the node fails, restart the workload after about 8 s, not 45 s or more. Two copies can then run for a short time.",
    }),
  };

  async run() {
    const { flags } = await this.parse(ClusterSpawn);
    const request = await spawnRequest(flags, { dry_run: flags["dry-run"], allow_overlap: flags["allow-overlap"] });
    const answer = await this.call(flags, (client, timeoutMs) => client.spawn(request, timeoutMs));
    return this.show(spawnDocument(answer, await explainSpawn(answer, request.policy)), spawnLines);
  }
}
