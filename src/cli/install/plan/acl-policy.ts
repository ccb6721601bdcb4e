/** Renders Consul ACL policies from the templates in this package. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { NAME_RULE } from "../../../beacon/records/record.js";
import { projectRoot } from "../../../runtime/project-root.js";

/** Each role's policy is the concatenation of these templates in nomad/acl/. */
const TEMPLATES = {
  sidecar: ["consul-sidecar.hcl.tpl"],
  placer: ["consul-sidecar.hcl.tpl", "consul-placer.hcl.tpl"],
  controller: ["consul-controller.hcl.tpl"],
  services: ["consul-services.hcl.tpl"],
  rebalance: ["consul-rebalance.hcl.tpl"],
  shared: ["consul-shared.hcl.tpl"],
  reader: ["consul-reader.hcl.tpl"],
  operator: ["consul-reader.hcl.tpl", "consul-operator.hcl.tpl"],
  network: ["consul-network.hcl.tpl"],
} as const;
export type AclRole = keyof typeof TEMPLATES;
export const ACL_ROLES = Object.keys(TEMPLATES) as AclRole[];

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
      throw new RangeError(`Missing flag --${name}: the ACL policy for the ${role} role applies to a single ${name}.`);
    if (!NAME_RULE.test(value))
      throw new RangeError(
        `--${name}: ${JSON.stringify(value)} is not a valid name. Use letters, digits, dots, dashes and underscores.`,
      );
    return value;
  });
}
