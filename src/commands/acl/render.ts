import { readFileSync } from "node:fs";
import { join } from "node:path";
import { Flags } from "@oclif/core";
import { BaseCommand } from "../../cli/command/base-command.js";
import { NAME_RULE } from "../../beacon/records/record.js";
import { projectRoot } from "../../dev/project-root.js";

/** Each role's policy is the concatenation of these templates in nomad/acl/. */
const TEMPLATES = {
  sidecar: ["consul-sidecar.hcl.tpl"],
  placer: ["consul-sidecar.hcl.tpl", "consul-placer.hcl.tpl"],
  controller: ["consul-controller.hcl.tpl"],
  services: ["consul-services.hcl.tpl"],
  shared: ["consul-shared.hcl.tpl"],
  reader: ["consul-reader.hcl.tpl"],
  operator: ["consul-reader.hcl.tpl", "consul-operator.hcl.tpl"],
  network: ["consul-network.hcl.tpl"],
} as const;
export type AclRole = keyof typeof TEMPLATES;
export const ACL_ROLES = Object.keys(TEMPLATES) as AclRole[];

export default class AclRender extends BaseCommand {
  static override summary = "Print a Consul ACL policy.";
  static override description =
    "Create one ACL policy and one token for each node. A node's token can write only that node's data. " +
    "SECURITY.md explains what a stolen token can do.\n\n" +
    "Use the role `sidecar` for each node, or `placer` if the node's sidecar has placement enabled. " +
    "Add `services` to a placer's token if a policy names a Consul service. " +
    "Use `controller` for `hypercore controller`. " +
    "Use `shared` for one token on all nodes, if the nodes trust each other. " +
    "Use `reader` for commands with --consul. " +
    "Use `operator` for `policy put`, `policy remove`, `trust allow`, `trust pin`, `trust unpin`, `silence add` and `silence remove`. " +
    "Use `network` for `beacon serve`.";
  static override examples = [
    "<%= config.bin %> <%= command.id %> --node node-1 --datacenter dc1 | consul acl policy create -name ibrl-sidecar-node-1 -rules -",
    "<%= config.bin %> <%= command.id %> --role reader | consul acl policy create -name ibrl-reader -rules -",
    "<%= config.bin %> <%= command.id %> --role operator --datacenter dc1 | consul acl policy create -name ibrl-operator -rules -",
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
      this.log(policy.trimEnd());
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

/** Renders a role's policy as HCL. Throws RangeError for a missing or invalid name, which prevents HCL injection. */
export function aclPolicy(
  role: AclRole,
  names: Readonly<{ node?: string | undefined; datacenter?: string | undefined }>,
): string {
  const template = TEMPLATES[role]
    .map((name) => readFileSync(join(projectRoot(), "nomad/acl", name), "utf8"))
    .join("\n");
  return template.replace(/\{\{(node|datacenter)\}\}/g, (_, name: "node" | "datacenter") => {
    const value = names[name];
    if (value === undefined)
      throw new RangeError(`Missing flag --${name}: the policy of the role ${role} is for one ${name}.`);
    if (!NAME_RULE.test(value))
      throw new RangeError(
        `--${name}: ${JSON.stringify(value)} is not a valid name. Use letters, digits, dots, dashes and underscores.`,
      );
    return value;
  });
}
