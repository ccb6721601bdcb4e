import { Flags } from "@oclif/core";
import { BaseCommand } from "../../cli/command/base-command.js";
import { ACL_ROLES, aclPolicy } from "../../cli/install/plan/acl-policy.js";

export default class AclRender extends BaseCommand {
  static override summary = "Print a Consul ACL policy.";
  static override description =
    "`hypercore install` creates the tokens of the sidecars and controllers, so you need only tokens for people. " +
    "The role `reader` can show the cluster and open the web UI. " +
    "Add the role `operator` to change policies, silences and trusted keys, and to pause moves.\n\n" +
    "The other roles are for programs that you start yourself. " +
    "Use `sidecar` for one node, or `placer` if that node's sidecar has --enable-placement. " +
    "Add `services` to a placer's token if a policy names a Consul service. " +
    "Add `rebalance` to let a placer or a controller move jobs that have no shutdown_delay. " +
    "Use `shared` for one token on all nodes, if the nodes trust each other. " +
    "Use `controller` for `hypercore controller`, and `network` for `beacon serve`.\n\n" +
    "SECURITY.md explains what a stolen token can do.";
  static override examples = [
    "<%= config.bin %> <%= command.id %> --role reader | consul acl policy create -name ibrl-reader -rules -",
    "<%= config.bin %> <%= command.id %> --role operator --datacenter dc1 | consul acl policy create -name ibrl-operator -rules -",
    "<%= config.bin %> <%= command.id %> --node node-1 --datacenter dc1 | consul acl policy create -name ibrl-sidecar-node-1 -rules -",
  ];
  static override flags = {
    role: Flags.option({
      summary: "Role to print the ACL policy for.",
      options: ACL_ROLES,
      default: "sidecar" as const,
    })(),
    node: Flags.string({ summary: "Consul node name. Required for the roles sidecar and placer.", helpValue: "NAME" }),
    datacenter: Flags.string({ summary: "Consul datacenter.", default: "dc1", helpValue: "NAME" }),
  };

  async run(): Promise<void> {
    const { flags, metadata } = await this.parse(AclRender);
    try {
      const policy = aclPolicy(flags.role, flags);
      this.logUnwrapped(policy.trimEnd());
      // Consul accepts rules for the wrong datacenter, and only refuses the sidecar later.
      if (metadata.flags["datacenter"]?.setFromDefault === true && policy.includes(`/${flags.datacenter}/`))
        this.logToStderr(
          `warning: These rules are for the datacenter ${flags.datacenter}. For another, add --datacenter.`,
        );
    } catch (error) {
      if (error instanceof RangeError) this.error(error.message, { exit: 2 });
      throw error;
    }
  }
}
