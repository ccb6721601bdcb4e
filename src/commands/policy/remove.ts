import { Args } from "@oclif/core";
import { POLICY_NAME_RULE } from "../../policy/stored-policy.js";
import { UsageError } from "../../cli/command/failure.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { sourceFlags } from "../../cli/command/flags/flags.js";
import { shippedPolicies } from "../../features/placement/packaged-files.js";

export default class PolicyRemove extends PlainCommand {
  static override summary = "Remove a stored policy that no job uses.";
  static override description =
    "The placement leader then removes the policy's ranks from Nomad. " +
    "You can still read the policy by its SHA-256, and replay its decisions.\n\n" +
    "Your Consul token needs the ACL policies for the roles `reader` and `operator`. " +
    "To check that no job uses the policy, the command needs NOMAD_ADDR and a NOMAD_TOKEN that can read all " +
    "namespaces.";
  static override examples = this.examplesWith("near-pg");
  static override args = { name: Args.string({ description: "Name of the stored policy.", required: true }) };
  static override flags = sourceFlags;
  protected override readonly acceptsLocalAgent = true;
  protected override readonly changesCluster = true;

  async run() {
    const { args, flags } = await this.parse(PolicyRemove);
    const { name } = args;
    if (!POLICY_NAME_RULE.test(name))
      throw new UsageError(`${JSON.stringify(name)} is not a policy name. See \`hypercore policy list\`.`);
    const { removeNamedPolicy } = await import("../../cli/placement/policies/change-policy.js");
    await removeNamedPolicy(name, flags);
    this.log(`Removed ${name}.${shippedPolicies().has(name) ? " The name now means the shipped policy." : ""}`);
    return { schemaVersion: 1, name };
  }
}
