/** Notices if `policy put --near` names several services or hosts, a DNS name, a Patroni scope or a Nomad service. */
import { quoteForShell } from "../../../base/text/shell-word.js";
import type { Instances } from "../../../features/placement/targets/instance.js";
import { ONE_TARGET_ADVICE } from "../../../features/placement/targets/one-target.js";
import { hostsOf } from "../../../features/placement/targets/primaries.js";
import { isUnreadable } from "../../../features/placement/targets/read-targets.js";
import { hostsText, tagsOf } from "../../../features/placement/targets/wording.js";
import { selectedInstances } from "../../../policy/evaluate/target-ends.js";
import { formatSelector, SELECTOR_RULE, type ServiceFields } from "../../../policy/file/service-selector.js";
import { CommandError } from "../../command/command-error.js";
import { UsageError } from "../../command/failure.js";
import { commandForHost } from "./near-flag.js";
import type { PlacementReader } from "../../sources/placement-source.js";

/** Patroni cuts a service's name to the length of a DNS label. */
const MAX_LABEL_LENGTH = 63;

/** Refuses a repeated --near, for which oclif has no advice, and a list in one. Throws UsageError. */
export function rejectSecondNear(argv: readonly string[]): void {
  const words = argv.flatMap((word) => /^(--near)=(.*)$/s.exec(word)?.slice(1) ?? word);
  const targets = words.filter((_, i) => words[i - 1] === "--near").flatMap(splitList);
  if (targets.length < 2) return;
  const others = words.filter((word, i) => word !== "--near" && words[i - 1] !== "--near");
  // Anything but a plain name can be a connection string with a password.
  const names = new Set(targets.map((target) => (/^[\w.-]+$/.test(target) ? target : "TAG.SERVICE")));
  const commands = [...names].map(
    (name) => `  hypercore policy put ${[...others, "--near", name].map(quoteForShell).join(" ")}`,
  );
  throw new UsageError([`--near takes one name. ${ONE_TARGET_ADVICE} Run one of these:`, ...commands].join("\n"));
}

function splitList(value: string): string[] {
  return /^[\w.-]+(, *[\w.-]+)+$/.test(value) ? value.split(/, */) : [value];
}

/** Accepts a TAG.SERVICE that does not run yet. `policy` is the policy's name. Rejects with CommandError. */
export async function rejectMisreadName(
  policy: string,
  target: ServiceFields,
  source: Pick<PlacementReader, "services">,
) {
  const { service, tag, subnets } = target;
  if (subnets !== undefined) return;
  await rejectPatroniScope(target, source);
  await rejectOtherRegistry(target, source);
  if (!tag?.includes(".") || (await hasInstance(formatSelector(target), source)) !== false) return;
  throw new CommandError(
    "not-found",
    `--near ${tag}.${service} means the service "${service}" with the tag "${tag}", and that service has no instance. ` +
      `If you mean this service, add --force. For a DNS name, run:\n  ${commandForHost(policy, `${tag}.${service}`)}`,
  );
}

/** Rejects with CommandError. If only the placement leader may read the service, it reports the hosts instead. */
export async function rejectSeveralHosts(target: ServiceFields, source: Pick<PlacementReader, "services">) {
  if (target.subnets !== undefined) return;
  const selector = formatSelector(target);
  const selected = selectedInstances(selector, await readInstances(selector, source));
  const hosts = hostsOf(selected);
  if (hosts.length < 2) return;
  const forOne =
    target.tag === undefined
      ? `If one is the primary, add its tag, as in --near TAG.${target.service}. The service's tags: ${tagsOf(selected)}.`
      : "If one is stale, remove that instance or its tag.";
  throw new CommandError(
    "conflict",
    `${hostsText(selector, hosts)} ${forOne} If jobs may run near any of these hosts, add --several-hosts.`,
  );
}

/** Rejects with CommandError if no provider is given, and only Nomad's default namespace has the service. */
async function rejectOtherRegistry({ service, provider }: ServiceFields, source: Pick<PlacementReader, "services">) {
  if (provider !== undefined || (await hasInstance(service, source)) !== false) return;
  if ((await hasInstance(formatSelector({ service, provider: "nomad" }), source)) !== true) return;
  throw new CommandError(
    "not-found",
    `The service "${service}" has no instance in Consul, but has one in Nomad's registry. Add --provider nomad. ` +
      "If you mean a service in Consul, add --provider consul.",
  );
}

/** Rejects with CommandError if the service has no instance, but the name that Patroni would make of it has. */
async function rejectPatroniScope(target: ServiceFields, source: Pick<PlacementReader, "services">) {
  const forms = target.provider === "nomad" ? [] : patroniForms(target);
  if (forms.length === 0 || (await hasInstance(target.service, source)) !== false) return;
  for (const { service, near } of forms) {
    if ((await hasInstance(service, source)) !== true) continue;
    throw new CommandError(
      "not-found",
      `The service "${target.service}" has no instance in Consul. Did you mean --near ${near}? ` +
        "Patroni registers its scope in lower case, with hyphens for underscores and dots. " +
        "To store the policy as it is, add --force.",
    );
  }
}

/** A scope can contain dots, so it can begin at any label. */
function patroniForms({ service: given, tag }: ServiceFields) {
  const labels = [...(tag?.split(".") ?? []), given];
  const forms = labels.map((_, start) => {
    const service = labels.slice(start).join("-").toLowerCase().replaceAll("_", "-").slice(0, MAX_LABEL_LENGTH);
    return { service, near: [...labels.slice(0, start), service].join(".") };
  });
  return forms.filter(({ service }) => service !== given && SELECTOR_RULE.test(service));
}

/** Returns undefined if the service cannot be read. */
async function hasInstance(service: string, source: Pick<PlacementReader, "services">): Promise<boolean | undefined> {
  const found = await readInstances(service, source);
  return found && Boolean(found.get(service)?.length);
}

/** Returns undefined if the service cannot be read, because often only the placement leader may do so. */
async function readInstances(
  selector: string,
  source: Pick<PlacementReader, "services">,
): Promise<Instances | undefined> {
  try {
    return await source.services([selector]);
  } catch (error) {
    if (isUnreadable(error)) return undefined;
    throw error;
  }
}
