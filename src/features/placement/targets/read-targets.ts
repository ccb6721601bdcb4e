/**
 * Tells commands, spawns and the web UI where targets are. The leader's result comes first, because often only the
 * leader may read the service. A reader locates the other targets itself.
 */
import { AgentError } from "../../../agents/agent-error.js";
import type { ConsulApi, ReadOptions } from "../../../agents/consul/api.js";
import { ApiError } from "../../../api/messages/api-error.js";
import * as json from "../../../base/json/json-fields.js";
import { isDnsName, selectorName } from "../../../policy/file/service-selector.js";
import { isLeaderLockKey } from "../leader/leader-lock.js";
import { PlacementError } from "../placement-error.js";
import { type StoredRecords, storedRecordsInConsul } from "../stored-records.js";
import type { Instances } from "./instance.js";
import { type LocateContext, locateTargets } from "./locate.js";
import { lookUpInstances, type Registries } from "./look-up.js";
import { type Target, targetField } from "./target.js";

export interface TargetSource {
  stored: Pick<StoredRecords, "eligibility">;
  /** Works like lookUpInstances(), or rejects with ApiError. */
  services(selectors: readonly string[], options?: ReadOptions): Promise<Instances>;
}

export interface TargetReadOptions extends Pick<ReadOptions, "signal" | "datacenter"> {
  /** True if a service that cannot be read is a target with a problem, and not an error. */
  allowsUnreadable?: boolean;
}

const targetsInLock = json.property("ranks", json.validItems(json.property("targets", json.validItems(targetField))));

export function targetSourceOf(registries: Registries & { consul: Pick<ConsulApi, "kvGet" | "kvList" | "kvKeys"> }) {
  return {
    stored: storedRecordsInConsul(registries.consul),
    services: (selectors, options) => lookUpInstances(registries, selectors, options),
  } satisfies TargetSource;
}

/** Returns one target for each selector. Rejects like `source.services`. */
export async function readTargets(
  source: TargetSource,
  selectors: readonly string[],
  { nodes, sites, allowsUnreadable, ...options }: LocateContext & TargetReadOptions,
): Promise<Target[]> {
  if (selectors.length === 0) return [];
  const context = { nodes, ...(sites && { sites }) };
  const documents = await source.stored.eligibility(options).catch(noneIfUnreadable);
  const lock = documents.find(({ name }) => isLeaderLockKey(name));
  const published = json.parse(lock?.value, targetsInLock)?.flat() ?? [];
  const locate = async (selector: string) => locateTargets(await source.services([selector], options), context);
  const read = async (selector: string) => {
    const leaders = published.find((target) => target.selector === selector);
    if (isDnsName(selector)) return leaders ?? locateTargets(new Map([[selector, []]]), context);
    if (leaders === undefined)
      return allowsUnreadable
        ? locate(selector).catch((error: Error) => unreadableTarget(selector, error))
        : locate(selector);
    if (leaders.problem === undefined) return leaders;
    // The service can have started since the leader's last round.
    const own = await locate(selector).catch(noneIfUnreadable);
    return own.find(({ problem }) => problem === undefined) ?? leaders;
  };
  return (await Promise.all(selectors.map(read))).flat();
}

/** Throws the error again if the sidecar has stopped, which says nothing about the target. */
function unreadableTarget(selector: string, error: Error): Target {
  if (!isUnreadable(error) || (error instanceof ApiError && error.code === "unreachable")) throw error;
  const problem = `No placement leader has located ${selectorName(selector)}, and reading it directly has failed: ${error.message}`;
  return { selector, places: [], warnings: [], problem };
}

export function isUnreadable(error: unknown): boolean {
  return error instanceof ApiError || error instanceof AgentError || error instanceof PlacementError;
}

export function noneIfUnreadable(error: unknown): never[] {
  if (isUnreadable(error)) return [];
  throw error;
}
