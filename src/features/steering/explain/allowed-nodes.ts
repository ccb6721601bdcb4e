/** Finds the clients that a task group may use, and says if the policy's ranks were made for other ones. It is pure. */
import { allowsDatacenter } from "../../../agents/nomad/steering/placement-rules.js";
import { listText } from "../../../base/text/figure-text.js";
import {
  ALL_POOLS,
  comparesAcrossPools,
  formatAmong,
  formatNodeSelector,
  type NodeSelector,
  parseNodeSelector,
} from "../../../policy/file/among.js";
import { RANK } from "../ranks/rank.js";
import type { ClientRank, RankedGroup, RankedJob } from "./ranked-job.js";

export interface GroupRanking {
  job: RankedJob;
  group: RankedGroup;
  policy: string;
  /** The best client comes first. */
  clients: readonly ClientRank[];
  isByDatacenter: boolean;
  /** The policy ranks only the clients that match these selectors. */
  among: readonly NodeSelector[];
  /** `policy put --like` takes only a policy file of version 2. */
  isCopyable: boolean;
  /** True if the policy has a target, or cannot be read. */
  maySpread: boolean;
  /** True if the policy is known to have a target. */
  isNear: boolean;
}

interface GroupClients {
  job: Pick<RankedJob, "pool" | "datacenters">;
  group: Pick<RankedGroup, "requirements">;
  clients: readonly ClientRank[];
}

/** A limit is the job's pool, its datacenters, or a requirement that could be judged. */
interface Limit {
  name: string;
  allows: (client: ClientRank) => boolean;
  /** The value of `policy put --among` that has the same effect. Not every limit has one. */
  selector: string | undefined;
}

export interface Mismatch {
  reason: string;
  /** With these values of --among, the ranks would compare the group's nodes. It is absent if there are none. */
  selectors: string[] | undefined;
}

type Constraint = NonNullable<RankedGroup["requirements"][number]["constraint"]>;

/** Returns the clients that take work and that the group may use, the best first. */
export function allowedClients(ranking: GroupClients): ClientRank[] {
  const limits = limitsOf(ranking);
  return ranking.clients.filter((client) => client.isSchedulable && limits.every(({ allows }) => allows(client)));
}

/** Returns the `allowed` clients whose ranks can be compared with that of `own`. */
export function alternativesTo(own: ClientRank, allowed: readonly ClientRank[], ranking: GroupRanking) {
  const staysInDatacenter = ranking.isByDatacenter && own.rank < RANK.poor;
  return allowed.filter(({ datacenter }) => !staysInDatacenter || datacenter === own.datacenter);
}

/** Returns undefined if the best ranks mark the best of the `allowed` clients. */
export function findMismatch(allowed: readonly ClientRank[], ranking: GroupRanking): Mismatch | undefined {
  const { policy, clients, among } = ranking;
  const { pool } = ranking.job;
  const isAcrossPools = comparesAcrossPools(among);
  const compared = clients.filter(
    (client) => client.isSchedulable && (isAcrossPools || pool === ALL_POOLS || client.pool === pool),
  );
  const limits = limitsOf(ranking).filter(({ allows }) => !compared.every(allows));
  const ofLimits = limits.flatMap(({ selector }) => selector ?? []);
  // `policy put --like` keeps the original's selectors unless it gets new ones, so the list must not be empty.
  const selectors = pool === ALL_POOLS || ofLimits.length === 0 ? [`node.pool=${pool}`, ...ofLimits] : ofLimits;
  if (!isAcrossPools && new Set(allowed.map((client) => client.pool)).size > 1)
    return { reason: "The job may use all node pools, but the ranks compare nodes only within each pool.", selectors };
  if (allowed.some(({ rank }) => rank === RANK.best)) return undefined;
  if (among.length > 0 && allowed.every(({ rank }) => rank === RANK.noData))
    return {
      reason: `The policy ${policy} ranks only nodes with ${formatAmong(among)}, and the job may not use any of them.`,
      selectors,
    };
  const best = compared.filter(({ rank }) => rank === RANK.best);
  const causes = limits.filter(({ allows }) => !best.every(allows));
  if (causes.length === 0) return undefined;
  const names = listText(causes.map(({ name }) => name));
  return {
    reason: `The best nodes, such as ${best[0]?.name ?? best[0]?.id}, are ruled out by the job's ${names}.`,
    selectors: causes.every(({ selector }) => selector !== undefined) ? selectors : undefined,
  };
}

function limitsOf(ranking: GroupClients): Limit[] {
  const { job, group, clients } = ranking;
  const { pool, datacenters: patterns } = job;
  const datacenters = [...new Set(clients.map(({ datacenter }) => datacenter))]
    .filter((datacenter) => allowsDatacenter(patterns, datacenter))
    .sort();
  return [
    {
      name: `node pool ${pool}`,
      allows: (client) => pool === ALL_POOLS || client.pool === pool,
      selector: selectorOf("${node.pool}", [pool]),
    },
    {
      name: "datacenters",
      allows: ({ datacenter }) => datacenters.includes(datacenter),
      selector: selectorOf("${node.datacenter}", datacenters),
    },
    ...group.requirements.map(({ name, constraint, excludedIds }): Limit => {
      const excluded = new Set(excludedIds);
      return { name, allows: ({ id }) => !excluded.has(id), selector: constraint && selectorOfConstraint(constraint) };
    }),
  ];
}

function selectorOfConstraint({ attribute, operator, value }: Constraint): string | undefined {
  if (["=", "==", "is"].includes(operator)) return selectorOf(attribute, [value]);
  if (["!=", "not"].includes(operator)) return selectorOf(attribute, [value], true);
  // Metadata and attributes can be lists themselves, which a selector would compare as a whole.
  const isOneOf = operator === "set_contains_any" && attribute.startsWith("${node.");
  return isOneOf
    ? selectorOf(
        attribute,
        value.split(",").map((one) => one.trim()),
      )
    : undefined;
}

/** Returns undefined if `policy put` would refuse the selector, or read other values from it. */
function selectorOf(attribute: string, values: readonly string[], isNegated = false): string | undefined {
  const text = formatNodeSelector({ attribute, isNegated, values: [...new Set(values)].sort() });
  const parsed = parseNodeSelector(text);
  return typeof parsed !== "string" && parsed.values.every((value) => values.includes(value)) ? text : undefined;
}
