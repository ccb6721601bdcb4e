import { Args } from "@oclif/core";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { apiTokenFlags, callOptionsFromFlags, sidecarFlags } from "../../cli/flags/sidecar-flags.js";
import { shippedPolicies } from "../../features/placement/packaged-files.js";

export default class PolicyRemove extends PlainCommand {
  static override summary = "Remove a stored policy that no job uses.";
  static override description =
    "The placement leader then removes the policy's ranks from Nomad. You can still read the policy by its SHA-256, " +
    "and replay its decisions. The command needs the same permissions as `hypercore policy put`.";
  static override examples = this.examplesWith("near-pg");
  static override args = { name: Args.string({ description: "Name of the stored policy.", required: true }) };
  static override flags = { ...sidecarFlags, ...apiTokenFlags };

  async run() {
    const { args, flags } = await this.parse(PolicyRemove);
    const { name } = args;
    const { requestRemoval } = await import("../../features/placement/api/policy-client.js");
    await requestRemoval(name, callOptionsFromFlags(flags));
    this.log(`Removed ${name}.${shippedPolicies().has(name) ? " The name now means the shipped policy." : ""}`);
    return { schemaVersion: 1, name };
  }
}
