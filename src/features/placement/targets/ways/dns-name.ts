/**
 * Finds a managed database by resolving its name, and looking the address up in the policy's subnets. Only the leader
 * does so, because other hosts can get other answers. Nothing is sent to the database.
 */
import { CANCELLED, NODATA, NOTFOUND, Resolver, TIMEOUT } from "node:dns/promises";
import { groupByKey } from "../../../../base/group-by.js";
import { isDnsName, parseSelector } from "../../../../policy/file/service-selector.js";
import { parseSubnets, type Subnet, zoneOfAddress } from "../../../../policy/file/subnets.js";
import type { Instance } from "../instance.js";

/** The equal answers in a row that confirm another zone, which take 30 s. In a failover, old and new ones alternate. */
const ROUNDS_TO_SETTLE = 4;
/** The same for a return to the zone that was just left, because a cache can serve the old address for a minute. */
const RETURN = { roundsToSettle: 8, withinRounds: 18 };
/** The time for which a name that no policy asks for is kept, so that its state outlasts some failed rounds. */
const MAX_UNUSED_ROUNDS = 12;
const SERVER_TIMEOUT_MS = 1_000;
const QUERY_TIMEOUT_MS = 3_000;

/** Rejects with an error that has one of the codes of `node:dns`. */
export type Resolve = (host: string, family: Subnet["family"]) => Promise<string[]>;

export class DnsNames {
  readonly #bySelector = new Map<string, { name: FollowedName; usedInRound: number }>();
  #round = 0;

  constructor(private readonly resolve: Resolve = resolveInDns) {}

  /** Begins a round of the leader. All names are resolved at once, so that a dead resolver costs only one timeout. */
  async refresh(): Promise<void> {
    this.#round++;
    for (const [selector, { usedInRound }] of this.#bySelector)
      if (this.#round - usedInRound > MAX_UNUSED_ROUNDS) this.#bySelector.delete(selector);
    await Promise.all([...this.#bySelector.values()].map(({ name }) => name.update(this.#round)));
  }

  /** Returns one instance for each zone, or else one without a zone that says what is wrong. */
  async instancesOf(selector: string): Promise<readonly Instance[]> {
    const known = this.#bySelector.get(selector)?.name;
    const name = known ?? new FollowedName(() => query(selector, this.resolve));
    this.#bySelector.set(selector, { name, usedInRound: this.#round });
    if (known === undefined) await name.update(this.#round);
    return name.instances;
  }

  /** Starts a name from the zones that an earlier leader accepted, so that one stale answer is not a failover. */
  resumeFrom(selector: string, accepted: readonly Instance[]): void {
    if (!isDnsName(selector) || this.#bySelector.has(selector)) return;
    const name = new FollowedName(() => query(selector, this.resolve), accepted);
    this.#bySelector.set(selector, { name, usedInRound: this.#round });
  }

  forget(): void {
    this.#bySelector.clear();
  }
}

class FollowedName {
  instances: readonly Instance[] = [];
  #accepted: readonly Instance[] | undefined;
  #latest = { zones: "", sinceRound: 0 };
  #left = { zones: "", inRound: 0 };
  /** The last round whose answer contradicted the accepted zones. */
  #contradictedInRound = -Infinity;

  constructor(
    private readonly ask: () => Promise<Instance[]>,
    accepted?: readonly Instance[],
  ) {
    this.#accepted = accepted;
  }

  async update(round: number): Promise<void> {
    const answer = await this.ask();
    const zones = zonesOf(answer);
    if (zones !== this.#latest.zones) this.#latest = { zones, sinceRound: round };
    if (zones === "") {
      this.instances = answer;
      return;
    }
    this.#accepted = this.#settle(answer, round);
    const isChanging = round - this.#contradictedInRound < ROUNDS_TO_SETTLE;
    this.instances = isChanging ? this.#accepted.map((one) => ({ isChanging, ...one })) : this.#accepted;
  }

  #settle(answer: readonly Instance[], round: number): readonly Instance[] {
    const { zones, sinceRound } = this.#latest;
    if (this.#accepted === undefined || zonesOf(this.#accepted) === zones) return answer;
    const isReturn = zones === this.#left.zones && sinceRound - this.#left.inRound <= RETURN.withinRounds;
    const isSettled = round - sinceRound + 1 >= (isReturn ? RETURN.roundsToSettle : ROUNDS_TO_SETTLE);
    this.#contradictedInRound = isSettled ? -Infinity : round;
    if (!isSettled) return this.#accepted;
    this.#left = { zones: zonesOf(this.#accepted), inRound: round };
    return answer;
  }
}

function zonesOf(instances: readonly Instance[]): string {
  const zones = instances.flatMap(({ zone }) => zone ?? []);
  return zones.sort().join();
}

/** Each instance is named after the host, so that a new address in the same zone is not a failover. */
async function query(selector: string, resolve: Resolve): Promise<Instance[]> {
  const { service: node, subnets: entries = [] } = parseSelector(selector);
  const subnets = parseSubnets(entries);
  const families = new Set(subnets.map(({ family }) => family));
  const answers = await Promise.allSettled([...families].map((family) => resolve(node, family)));
  const addresses = answers.flatMap((one) => (one.status === "fulfilled" ? one.value : [])).sort();
  if (addresses.length === 0) {
    const codes = answers.map((one) => (one.status === "rejected" ? (one.reason as { code?: string }).code : NODATA));
    const code = codes.find((one) => one !== NODATA) ?? NODATA;
    return [{ node, dnsError: code === CANCELLED ? TIMEOUT : code }];
  }
  const byZone = groupByKey(addresses, (address) => zoneOfAddress(address, subnets));
  const outside = byZone.get(undefined);
  return outside ? [{ node, address: outside[0] }] : [...byZone].map(([zone, [address]]) => ({ node, zone, address }));
}

/**
 * Asks the nameservers in turn, as the C library does. A Resolver alone gives up after a refusal, a failure or an empty
 * answer, which is how a server without recursion responds. Each server gets an equal share of the time that is left.
 */
export async function resolveInDns(
  host: string,
  family: Subnet["family"],
  servers: readonly string[] = new Resolver().getServers(),
): Promise<string[]> {
  const deadlineMs = performance.now() + QUERY_TIMEOUT_MS;
  for (const [index, server] of servers.entries()) {
    const serversLeft = servers.length - index;
    try {
      return await askServer(server, host, family, Math.max(1, (deadlineMs - performance.now()) / serversLeft));
    } catch (error) {
      const { code } = error as NodeJS.ErrnoException;
      if (serversLeft === 1 || code === NOTFOUND) throw error;
    }
  }
  return [];
}

/** Unlike `dns.lookup()`, a Resolver has a timeout and occupies no thread. A new one has no cached answers. */
async function askServer(server: string, host: string, family: Subnet["family"], timeoutMs: number): Promise<string[]> {
  const resolver = new Resolver({ timeout: SERVER_TIMEOUT_MS, tries: 2 });
  resolver.setServers([server]);
  const timer = setTimeout(() => resolver.cancel(), timeoutMs);
  try {
    return await (family === "ipv6" ? resolver.resolve6(host) : resolver.resolve4(host));
  } finally {
    clearTimeout(timer);
  }
}
