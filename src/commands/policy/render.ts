import { Args, Flags } from "@oclif/core";
import { UsageError } from "../../cli/command/failure.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { sourceFlags } from "../../cli/command/flags/flags.js";
import { readRenderFacts } from "../../cli/placement/policies/render-warnings.js";
import { printable } from "../../cli/terminal/printable.js";
import {
  escapeForTemplatefile,
  followComment,
  rankAffinities,
  rankBlocks,
  rankConstraint,
  zoneLimitComment,
} from "../../features/steering/ranks/blocks.js";
import { POLICY_NAME_RULE } from "../../policy/stored-policy.js";

export default class PolicyRender extends PlainCommand {
  static override summary = "Print the affinities that place your Nomad job by a policy.";
  static override description =
    "Paste the affinities into a job or a group. Nomad then prefers the nodes that the policy ranks best. " +
    "`hypercore policy list` shows which policies steer jobs. Warnings go to standard error.";
  static override examples = this.examplesWith("cost-optimized", "near-db --count 3", "low-latency --hard");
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
        `${printable(name)} is not a policy name. Store a file with \`hypercore policy put\` first.`,
      );
    const { warnings, zoneAttribute } = await readRenderFacts(name, flags);
    const escaped = (text: string) => (flags.templatefile ? escapeForTemplatefile(text) : text);
    const hcl = escaped(rankBlocks(name, { count, hard }));
    this.logUnwrapped(hcl);
    this.logUnwrapped(escaped(followComment(count)));
    if (count !== 1) this.logUnwrapped(escaped(zoneLimitComment(zoneAttribute, count)));
    for (const warning of warnings) this.logToStderr(`warning: ${printable(warning)}`);
    const constraints = hard ? [rankConstraint(name)] : [];
    return { schemaVersion: 1, policy: name, hcl, affinities: rankAffinities(name, count), constraints, warnings };
  }
}
