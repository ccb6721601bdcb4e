/**
 * A node as a policy sees it: its values, and the hashes of the signed records that they come from. Integers in the
 * units of those records; unknown is undefined, never 0. Of a node that is not trusted only the name is known. Decision
 * records contain candidates by this table, so that a decision can be replayed.
 */
import { HASH_BYTES } from "../../beacon/merkle.js";
import { fromBits, toBits } from "../../beacon/records/capabilities.js";
import {
  as,
  type Field,
  filled,
  flag,
  hex,
  int,
  list,
  mark,
  MAX_U32,
  message,
  name,
  oneOf,
  optional,
  text,
} from "../../beacon/records/fields.js";
import { TRUST_STATES } from "../../beacon/trust/trust-state.js";
import { isTrusted } from "../../beacon/trust/node-view.js";

/**
 * Decision records contain the position in this list: only append. `here` is the node itself, the others are states of
 * links.ts.
 */
export const LINK_FACT_STATES = ["unknown", "here", "agreed", "disputed", "unconfirmed", "estimated"] as const;

const known = optional(int());
const hash = filled(hex(HASH_BYTES));

/** The link from the candidate to the target of a link rule. */
const link = {
  state: oneOf(LINK_FACT_STATES, 0),
  /** p50; 0 on the node itself. */
  latencyUs: known,
  /** Of round trips. */
  lossPpm: known,
};
export interface LinkFact extends Values<typeof link> {}

const facts = {
  node: name,
  /** Empty on the wire: the decision's. */
  datacenter: filled(name) as Field<string>,
  trust: oneOf(TRUST_STATES),
  /** Undefined for a node without a sidecar. */
  alive: optional(flag),
  /** Lower-case hex: the whole key, and the SHA-256 of the signed records. Undefined without a trusted record. */
  publicKey: hash,
  beaconHash: hash,
  stateHash: hash,
  /** The latency is an estimate from Consul's coordinates. */
  latencyEstimated: flag,
  latencyUs: known,
  jitterUs: known,
  lossPpm: known,
  queueDepth: known,
  priceMicroUsdPerGb: { ...known, wire: "price_microusd_per_gb" },
  /** Observed by others, and declared by the node itself. */
  reputationPpm: known,
  declaredReputationPpm: known,
  /** Number of Nomad allocations on the node; undefined if it has no Nomad. */
  workloads: known,
  /** Of these three, only placements know something (NodeLoad). They order nodes with equal scores. */
  workloadCount: known,
  /** Shares that are not reserved yet. */
  freeCpuPpm: known,
  freeMemoryPpm: known,
  /** Outgoing, of the declared limit: what is neither in use nor promised. */
  freeBandwidthKbit: known,
  freeBandwidthPpm: known,
  /** Number of disputed links. Only counted if a policy limits it. */
  disputedLinks: known,
  /** Nobody set the price. Policies use it, but no reason and no advice names it. */
  isDefaultPrice: { ...mark, wire: "default_price" },
  capabilities: {
    wire: "",
    ...as(
      message({ capabilityBits: optional(int(MAX_U32)), capabilityNames: list(text) }),
      ({ capabilityBits: bits, capabilityNames }): readonly string[] | undefined =>
        bits === undefined ? undefined : fromBits(bits, capabilityNames),
      (names) => {
        const { bits, others } = toBits(names);
        return { capabilityBits: bits, capabilityNames: others };
      },
    ),
  },
  /** In the order of PolicyInputs.targets. */
  links: list(message(link) as Field<LinkFact>),
  /**
   * In the order of PolicyInputs.copies: copies that run in the candidate's group; undefined if its workloads are
   * unknown. Plus one on the wire, so that 0 is unknown.
   */
  copies: list({
    read: (count) => (count === 0 ? undefined : int(MAX_U32).read(count) - 1),
    write: (count?: number) => (count === undefined ? 0 : count + 1),
  }),
};
type Values<F extends Record<string, Field<unknown>>> = { [K in keyof F]: ReturnType<F[K]["read"]> };
export interface Candidate extends Values<typeof facts> {}
export const CANDIDATE = message(facts) as unknown as Field<Candidate>;

export function isVerified({ trust, publicKey }: Candidate): boolean {
  return isTrusted(trust) && publicKey !== undefined;
}

export function isVerifiedAndUp(candidate: Candidate): boolean {
  return isVerified(candidate) && candidate.alive === true;
}
