/** Reads the service that `policy put --near` names, and notices the scope of a Patroni cluster in its place. */
import { AgentError } from "../../../agents/agent-error.js";
import { ApiError } from "../../../api/messages/api-error.js";
import { formatSelector, SELECTOR_RULE, type ServiceFields } from "../../../policy/file/service-selector.js";
import { CommandError } from "../../command/command-error.js";
import { UsageError } from "../../command/failure.js";
import type { PlacementReader } from "../placement-source.js";

/** Patroni cuts a service's name to the length of a DNS label. */
const MAX_LABEL_LENGTH = 63;

/** Reads [TAG.]SERVICE as Consul's DNS does, where only the tag can contain dots. Throws UsageError. */
export function parseNear(near: string, { provider, namespace }: Omit<ServiceFields, "service">): ServiceFields {
  if (namespace !== undefined && provider !== "nomad") throw new UsageError("--namespace needs --provider nomad.");
  const [, tag, service = ""] = /^(?:(.+)\.)?([\w-]+)$/.exec(near.replace(/\.service\.consul\.?$/, "")) ?? [];
  if (/\.service\.[\w-]+\.consul\.?$/.test(near) || !SELECTOR_RULE.test(formatSelector({ service, tag })))
    throw new UsageError(`--near: ${JSON.stringify(near)} is not SERVICE or TAG.SERVICE, such as primary.postgres.`);
  return { service, tag, provider, namespace };
}

/** Rejects with CommandError if the service has no instance, but the name that Patroni would make of it has. */
export async function rejectPatroniScope(target: ServiceFields, source: Pick<PlacementReader, "services">) {
  const forms = target.provider === "nomad" ? [] : patroniForms(target);
  if (forms.length === 0 || (await hasInstance(target.service, source)) !== false) return;
  for (const { service, near } of forms) {
    if ((await hasInstance(service, source)) !== true) continue;
    throw new CommandError(
      "not-found",
      `Consul knows no healthy instance of "${target.service}". Did you mean --near ${near}? ` +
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

/** Returns undefined if the service cannot be read, because often only the placement leader may do so. */
async function hasInstance(service: string, source: Pick<PlacementReader, "services">): Promise<boolean | undefined> {
  try {
    return Boolean((await source.services([service])).get(service)?.length);
  } catch (error) {
    if (error instanceof ApiError || error instanceof AgentError) return undefined;
    throw error;
  }
}
