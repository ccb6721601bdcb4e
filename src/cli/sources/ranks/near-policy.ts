/** Builds the policy of `policy put --near`, which is the shipped near-db with another target. */
import { readFileSync } from "node:fs";
import { shippedPolicies } from "../../../features/placement/packaged-files.js";
import { referencedServiceNames } from "../../../features/placement/policies/service-nodes.js";
import type { StoredRecords } from "../../../features/placement/stored-records.js";
import type { FileV2 } from "../../../policy/file/policy-fields.js";
import { formatSelector, SELECTOR_RULE, type ServiceFields } from "../../../policy/file/service-selector.js";
import { openPolicy } from "../../../policy/open-policy.js";
import { CommandError } from "../../command/command-error.js";
import { UsageError } from "../../command/failure.js";
import { fetchStoredPolicy } from "../policy-source.js";

/** Reads [TAG.]SERVICE as Consul's DNS does, where only the tag can contain dots. Throws UsageError. */
export function parseNear(near: string, { provider, namespace }: Omit<ServiceFields, "service">): ServiceFields {
  if (namespace !== undefined && provider !== "nomad") throw new UsageError("--namespace needs --provider nomad.");
  const [, tag, service = ""] = /^(?:(.+)\.)?([\w-]+)$/.exec(near.replace(/\.service\.consul\.?$/, "")) ?? [];
  if (/\.service\.[\w-]+\.consul\.?$/.test(near) || !SELECTOR_RULE.test(formatSelector({ service, tag })))
    throw new UsageError(`--near: ${JSON.stringify(near)} is not SERVICE or TAG.SERVICE, such as primary.postgres.`);
  return { service, tag, provider, namespace };
}

export function nearPolicy(name: string, target: ServiceFields): Uint8Array {
  const { $schema: _, ...template } = JSON.parse(
    readFileSync(shippedPolicies().get("near-db") ?? "", "utf8"),
  ) as FileV2;
  const retargeted = (entries: readonly object[] = []) => entries.map((entry) => ({ ...entry, ...target }));
  const policy = {
    ...template,
    name,
    description: `Near the service ${formatSelector(target)}, by latency and by the price of that traffic.`,
    traffic: retargeted(template.traffic),
    rules: { ...template.rules, links: retargeted(template.rules?.links) },
  };
  return Buffer.from(`${JSON.stringify(policy, null, 2)}\n`);
}

/**
 * Returns the policy that already has the name, so that a repeated command keeps its owner's edits. Rejects with
 * CommandError if that policy has another target, because jobs would move.
 */
export async function existingNearPolicy(name: string, target: ServiceFields, stored: StoredRecords) {
  if (!shippedPolicies().has(name) && (await stored.policy(name)) === undefined) return undefined;
  const { bytes } = await fetchStoredPolicy(name, stored);
  const opened = openPolicy(bytes, name);
  const before = opened.ok ? referencedServiceNames({ spawn: opened.evaluator }).join(", ") : "";
  if (before === formatSelector(target)) return bytes;
  throw new CommandError(
    "conflict",
    `The policy ${name} already exists, with ${before === "" ? "no service as its target" : `the target ${before}`}. ` +
      "Choose another name, or add --force to change it for all jobs that use it.",
  );
}
