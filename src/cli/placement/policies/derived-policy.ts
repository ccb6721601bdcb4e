/** Builds the policies that `policy put` makes without a file: near a service, or like another policy. */
import { readFileSync } from "node:fs";
import { shippedPolicies } from "../../../features/placement/packaged-files.js";
import { selectorsOf } from "../../../features/placement/targets/target.js";
import type { StoredRecords } from "../../../features/placement/stored-records.js";
import type { Evaluator } from "../../../policy/evaluate/evaluator.js";
import {
  AMONG_TAG_PREFIX,
  amongOf,
  formatAmong,
  formatNodeSelector,
  type NodeSelector,
  parseNodeSelector,
} from "../../../policy/file/among.js";
import { type FileV2, ONE_HOST_TAG, PREFER_ZONE_TAG, SEVERAL_HOSTS_TAG } from "../../../policy/file/policy-fields.js";
import { formatSelector, isDnsName, type ServiceFields } from "../../../policy/file/service-selector.js";
import { openPolicy } from "../../../policy/open-policy.js";
import { CommandError } from "../../command/command-error.js";
import { UsageError } from "../../command/failure.js";
import { fetchStoredPolicy, readNamedPolicy } from "./policy-source.js";

/** Throws UsageError. */
export function parseAmong(texts: readonly string[] = []): NodeSelector[] {
  return texts.map((text) => {
    const selector = parseNodeSelector(text);
    if (typeof selector === "string") throw new UsageError(`--among: ${JSON.stringify(text)} ${selector}.`);
    return selector;
  });
}

/** Returns the shipped near-db with another target. */
export function nearPolicy(name: string, target: ServiceFields, among: readonly NodeSelector[] = []): Uint8Array {
  const template = JSON.parse(readFileSync(shippedPolicies().get("near-db") ?? "", "utf8")) as FileV2;
  const retargeted = <T>(entries: readonly T[] = []) => entries.map((entry) => ({ ...entry, ...target }));
  return fileOf(name, among, {
    ...template,
    description: `Near ${target.subnets ? target.service : `the service ${formatSelector(target)}`}, by latency and by the price of that traffic.`,
    // The leader reads the shipped file itself, so a tag there would move jobs when IBRL is updated.
    tags: [...(template.tags ?? []), PREFER_ZONE_TAG, ...(target.subnets ? [] : [ONE_HOST_TAG])],
    traffic: retargeted(template.traffic),
    rules: { ...template.rules, links: retargeted(template.rules?.links) },
  });
}

/** Returns a copy of the policy `like`. Rejects with UsageError, or with the errors of `stored`. */
export async function likePolicy(name: string, like: string, among: readonly NodeSelector[], stored: StoredRecords) {
  const { bytes, evaluator } = await readNamedPolicy(like, stored);
  if (evaluator.policy?.version === 2)
    return fileOf(name, among, JSON.parse(new TextDecoder().decode(bytes)) as FileV2);
  const kind = evaluator.policy === undefined ? "a WebAssembly module" : 'a policy without "version": 2';
  throw new UsageError(`--like: ${like} is ${kind}, which cannot be combined with --among.`);
}

/** Returns the policy with the zone rule. Throws UsageError. */
export function withZoneRule(name: string, bytes: Uint8Array): Uint8Array {
  const policy = evaluatorOf(bytes, name)?.policy;
  if (policy === undefined || policy.scoring.weights.link === 0)
    throw new UsageError(`--prefer-zone: ${name} does not score the latency to a target. Make a policy with --near.`);
  return withTag(bytes, PREFER_ZONE_TAG);
}

/** Returns the policy with the choice of --[no-]several-hosts. Throws UsageError. */
export function withHostChoice(name: string, bytes: Uint8Array, isSeveral: boolean): Uint8Array {
  if (selectorsOf({ spawn: evaluatorOf(bytes, name) }).every(isDnsName))
    throw new UsageError(`--${isSeveral ? "" : "no-"}several-hosts: ${name} has no service as its target.`);
  return isSeveral ? withTag(bytes, SEVERAL_HOSTS_TAG, ONE_HOST_TAG) : withTag(bytes, ONE_HOST_TAG, SEVERAL_HOSTS_TAG);
}

/** Returns the same bytes if the file has the tag already, and lacks its opposite. */
function withTag(bytes: Uint8Array, tag: string, opposite?: string): Uint8Array {
  const file = JSON.parse(new TextDecoder().decode(bytes)) as FileV2;
  const { name, tags = [] } = file;
  const others = tags.filter((one) => one !== opposite);
  if (tags.includes(tag) && others.length === tags.length) return bytes;
  return fileOf(name, [], { ...file, tags: [...new Set([...others, tag])] });
}

function evaluatorOf(bytes: Uint8Array, name: string): Evaluator | undefined {
  const opened = openPolicy(bytes, name);
  return opened.ok ? opened.evaluator : undefined;
}

/** If there are selectors, they replace those of the template. */
function fileOf(name: string, among: readonly NodeSelector[], file: FileV2): Uint8Array {
  const { $schema: _, ...template } = file;
  const kept = (template.tags ?? []).filter((tag) => among.length === 0 || !tag.startsWith(AMONG_TAG_PREFIX));
  const added = new Set(among.map((selector) => AMONG_TAG_PREFIX + formatNodeSelector(selector)).sort());
  return Buffer.from(`${JSON.stringify({ ...template, name, tags: [...kept, ...added] }, null, 2)}\n`);
}

/**
 * Returns the bytes to store under the name. A repeated --near keeps the stored policy, and so its owner's edits.
 * Rejects with CommandError if the name has a policy that would steer jobs elsewhere.
 */
export async function keepExisting(
  { name, bytes, keepsEdits }: { name: string; bytes: Uint8Array; keepsEdits: boolean },
  stored: StoredRecords,
): Promise<Uint8Array> {
  if (!shippedPolicies().has(name) && (await stored.policy(name)) === undefined) return bytes;
  const existing = (await fetchStoredPolicy(name, stored)).bytes;
  const before = scopeOf(existing, name);
  const isSameScope = before === scopeOf(bytes, name);
  if (keepsEdits ? isSameScope : Buffer.compare(existing, bytes) === 0) return existing;
  throw new CommandError(
    "conflict",
    `The policy ${name} already exists, with ${isSameScope ? "other contents" : before}. ` +
      "Choose another name, or add --force to change it for all jobs that use it.",
  );
}

/** Names the policy's target and the nodes that it ranks. */
function scopeOf(bytes: Uint8Array, name: string): string {
  const spawn = evaluatorOf(bytes, name);
  const targets = selectorsOf({ spawn }).join(", ");
  const among = formatAmong(amongOf(spawn?.policy)) || "all nodes";
  return `${targets === "" ? "no service as its target" : `the target ${targets}`}, among ${among}`;
}
