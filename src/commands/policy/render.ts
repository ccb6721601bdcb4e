import { Args, Flags } from "@oclif/core";
import { UsageError } from "../../cli/command/failure.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { sourceFlags } from "../../cli/command/flags/flags.js";
import { checkRender } from "../../cli/placement/policies/render-warnings.js";
import { printable } from "../../cli/terminal/printable.js";
import {
  escapeForTemplatefile,
  followComment,
  ONE_ZONE_COMMENT,
  rankBlocks,
  rankBlocksJson,
} from "../../features/steering/ranks/blocks.js";
import { POLICY_NAME_RULE } from "../../policy/stored-policy.js";

export default class PolicyRender extends PlainCommand {
  static override summary = "Print the affinity and spread blocks that apply a policy to a Nomad job.";
  static override description =
    "Paste the blocks into a job or a group, replacing any that you rendered earlier for this policy. " +
    "Nomad then prefers the nodes that the policy ranks best, and uses faulty nodes last. " +
    "If the policy has a target, such as a database, a part of each group stays in other zones. " +
    "`hypercore policy list` shows which policies steer jobs. " +
    "Warnings go to standard error.\n\n" +
    "Without access to the cluster, the command knows only the shipped policies. " +
    "For any other policy, it then needs --spread or --no-spread, and refuses --hard.";
  static override examples = this.examplesWith("cost-optimized", "near-db --no-spread", "low-latency --hard");
  static override args = {
    name: Args.string({ description: "Name of a stored or shipped policy, such as cost-optimized.", required: true }),
  };
  static override flags = {
    ...sourceFlags,
    count: Flags.integer({
      summary: "Number of allocations in the group, to tune the weights. Default: weights for any number.",
      helpValue: "N",
      min: 1,
    }),
    spread: Flags.boolean({
      summary:
        "Keep a third to a half of each group outside the zone of the policy's target. " +
        "--no-spread gathers the job in that zone. Default: spread if the policy has a target, except with --count 1.",
      allowNo: true,
    }),
    hard: Flags.boolean({
      summary: "Add a constraint against nodes that the policy refuses. If it refuses all nodes, the job cannot start.",
    }),
    templatefile: Flags.boolean({
      summary: "Escape the output for a job file that Terraform's or OpenTofu's templatefile() reads.",
    }),
  };
  protected override readonly acceptsLocalAgent = true;

  async run() {
    const { args, flags } = await this.parse(PolicyRender);
    const { name } = args;
    const { count, hard } = flags;
    if (!POLICY_NAME_RULE.test(name))
      throw new UsageError(
        `${printable(name)} is not a policy name. Store a file with \`hypercore policy put FILE\` first.`,
      );
    const { spread, hasTarget, warnings } = await checkRender({ name, count, hard, spread: flags.spread }, flags);
    const blocks = rankBlocks(name, { count, hard, spread });
    const hcl = flags.templatefile ? escapeForTemplatefile(blocks) : blocks;
    this.logUnwrapped(hcl);
    this.logUnwrapped(followComment(count));
    if (!spread && hasTarget !== false && count !== 1) this.logUnwrapped(ONE_ZONE_COMMENT);
    for (const warning of warnings) this.logToStderr(`warning: ${printable(warning)}`);
    return { schemaVersion: 1, policy: name, hcl, ...rankBlocksJson(name, { count, hard, spread }), warnings };
  }
}
