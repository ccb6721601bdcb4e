/**
 * Lists what the policies of a decision need beyond each node's own record: links to target nodes or services, and
 * counts of a job's allocations ("copies"). Each distinct input is computed once. A candidate's `links` and `copies`
 * have the order of these lists.
 */
import type { CopyGroup, LinkTarget, Policy, TrafficPart } from "../file/policy.js";
import { isDnsName, selectorName } from "../file/service-selector.js";

export interface PolicyInputs {
  targets: readonly LinkTarget[];
  copies: readonly CopyGroup[];
  disputedLinks: boolean;
  /** Set if a policy scores the nodes' uptime. */
  uptime?: true;
  /** True if the score compares the nodes' prices for the internet. */
  internetPrice?: boolean;
  /** Some node lists a price for the internet. Only a warning depends on this. */
  hasInternetPrices?: boolean;
  /** A node's price is computed for this traffic mix. If it is undefined, the node's general price is used. */
  traffic?: readonly TrafficPart[] | undefined;
  /**
   * Set if the cluster is too small (under four nodes) or too young for every node to have a reputation. An unknown
   * reputation then breaks no rule, and a known one does not improve the rank.
   */
  unrated?: true | undefined;
  /** If this is true, no policy compares prices by ratio: no candidate has a price, or an older decision is replayed. */
  linearPrices?: boolean;
  /** If this is true, federated nodes count as verified in every policy. Such a decision cannot be recorded. */
  acceptsFederated?: boolean | undefined;
  /** A policy can score an unset price as this one. It is recorded, because a shortened record lacks the dearest nodes. */
  substitutePriceMicroUsdPerGb?: number | undefined;
}

/**
 * Merges the inputs of all policies. `job` is the workload's own job ID, which a rule with an empty `jobs` list refers
 * to.
 */
export function policyInputsOf(policies: readonly Policy[], job: string | undefined): PolicyInputs {
  return {
    targets: distinct(
      policies.flatMap(({ links }) => links.map(({ target }) => target)),
      targetKey,
    ),
    copies: distinct(
      policies.flatMap((policy) => copyGroupsOfPolicy(policy).map((copies) => withDefaultJob(copies, job))),
      copyGroupKey,
    ),
    disputedLinks: policies.some(({ limits }) => limits.disputedLinks !== undefined),
    ...(policies.some(({ scoring }) => scoring.prefersUptime) && { uptime: true }),
    traffic: policies.findLast(({ traffic }) => traffic.length > 0)?.traffic,
  };
}

export function targetIndex(inputs: PolicyInputs, target: LinkTarget): number {
  return inputs.targets.findIndex((other) => targetKey(other) === targetKey(target));
}

export function copyGroupIndex(inputs: PolicyInputs, copies: CopyGroup, job: string | undefined): number {
  return inputs.copies.findIndex((other) => copyGroupKey(other) === copyGroupKey(withDefaultJob(copies, job)));
}

export function targetName(target: LinkTarget): string {
  return "service" in target && isDnsName(target.service) ? selectorName(target.service) : targetKey(target);
}

/** The result is unique to the target, because a node name cannot contain a space. */
function targetKey(target: LinkTarget): string {
  return "node" in target ? target.node : `service ${target.service}`;
}

function copyGroupsOfPolicy({ antiAffinity, spread }: Policy): CopyGroup[] {
  return [antiAffinity, spread].filter((copies) => copies !== undefined);
}

function withDefaultJob({ by, nearerThanUs, jobs }: CopyGroup, job: string | undefined): CopyGroup {
  return { by, nearerThanUs, jobs: jobs.length > 0 ? [...jobs].sort() : job === undefined ? [] : [job] };
}

function copyGroupKey({ by, nearerThanUs, jobs }: CopyGroup): string {
  return JSON.stringify([by, nearerThanUs ?? null, jobs]);
}

function distinct<T>(all: readonly T[], keyOf: (item: T) => string): T[] {
  return [...new Map(all.map((item) => [keyOf(item), item])).values()];
}
