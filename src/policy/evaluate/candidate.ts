/**
 * Defines a candidate, which is a node as a policy sees it: its values, and the hashes of the signed records that they
 * come from. Values are integers in the units of those records. An unknown value is undefined, never 0, and all
 * measurements of an untrusted node are unknown. Decision records store candidates with this codec, so that a decision
 * can be replayed.
 */
import { HASH_BYTES } from "../../base/merkle.js";
import { decodeCapabilities, encodeCapabilities } from "../../beacon/records/capabilities.js";
import {
  converted,
  type Field,
  nonEmpty,
  flag,
  hex,
  int,
  list,
  trueOrAbsent,
  MAX_U32,
  message,
  name,
  numericEnum,
  optional,
  text,
} from "../../base/fields.js";
import { TRUST_STATES } from "../../beacon/trust/trust-state.js";
import { isTrusted } from "../../beacon/trust/node-view.js";

/**
 * Only append to this list, because decision records store the index. `here` means that the link's target is the node
 * itself. links.ts defines the other states.
 */
export const CANDIDATE_LINK_STATES = ["unknown", "here", "agreed", "disputed", "unconfirmed", "estimated"] as const;

const optionalInt = optional(int());
const optionalHashCodec = nonEmpty(hex(HASH_BYTES));

/** The fields that describe the link from the candidate to the target of a link rule. */
const linkFields = {
  state: numericEnum(CANDIDATE_LINK_STATES, 0),
  /** The median round-trip time. It is 0 if the target is the node itself. */
  latencyUs: optionalInt,
  /** The share of round trips that were lost. */
  lossPpm: optionalInt,
};
export interface CandidateLink extends DecodedFields<typeof linkFields> {}

const candidateFields = {
  node: name,
  /** On the wire, an empty string stands for the datacenter of the decision. */
  datacenter: nonEmpty(name) as Field<string>,
  trust: numericEnum(TRUST_STATES),
  /** Undefined for a node without a sidecar. */
  alive: optional(flag),
  /**
   * The public key and the SHA-256 hashes of the two signed records are in lower-case hex. They are undefined without a
   * trusted record.
   */
  publicKey: optionalHashCodec,
  beaconHash: optionalHashCodec,
  stateHash: optionalHashCodec,
  /** True if the latency is estimated from Consul's network coordinates and not measured. */
  latencyEstimated: flag,
  latencyUs: optionalInt,
  jitterUs: optionalInt,
  lossPpm: optionalInt,
  queueDepth: optionalInt,
  priceMicroUsdPerGb: { ...optionalInt, wire: "price_microusd_per_gb" },
  /** Scores use this price, but rules do not. It is known only if the node lists it and the scoring policy asks for it. */
  internetPriceMicroUsdPerGb: { ...optionalInt, wire: "internet_price_microusd_per_gb" },
  /** Other nodes observe `reputationPpm`, while `declaredReputationPpm` is self-reported. */
  reputationPpm: optionalInt,
  declaredReputationPpm: optionalInt,
  /** A rating of the node's uptime and how long it was observed. It is known only if a policy asks for it. */
  dependabilityPpm: optionalInt,
  /** The number of Nomad allocations in the node's signed record. It is undefined if the node has no Nomad. */
  workloads: optionalInt,
  /**
   * This workload count and the free CPU and memory are known only when a job is being placed. They break ties between
   * equal scores.
   */
  workloadCount: optionalInt,
  /** The free CPU and memory are the shares of the node's capacity that no allocation has reserved. */
  freeCpuPpm: optionalInt,
  freeMemoryPpm: optionalInt,
  /** The free bandwidth is the part of the node's outgoing limit that is neither in use nor reserved. */
  freeBandwidthKbit: optionalInt,
  freeBandwidthPpm: optionalInt,
  /**
   * A link is disputed if its two nodes' reports disagree. Such links are counted only if a policy limits their number.
   */
  disputedLinks: optionalInt,
  /**
   * Set if the operator configured no price. Rules and linear scores use the default price, but explanations do not
   * quote it.
   */
  isDefaultPrice: { ...trueOrAbsent, wire: "default_price" },
  capabilities: {
    wire: "",
    ...converted(
      message({ capabilityBits: optional(int(MAX_U32)), capabilityNames: list(text) }),
      ({ capabilityBits: bits, capabilityNames }): readonly string[] | undefined =>
        bits === undefined ? undefined : decodeCapabilities(bits, capabilityNames),
      (names) => {
        const { bits, others } = encodeCapabilities(names);
        return { capabilityBits: bits, capabilityNames: others };
      },
    ),
  },
  /** One link for each entry of PolicyInputs.targets, in the same order. */
  links: list(message(linkFields) as Field<CandidateLink>),
  /**
   * For each entry of PolicyInputs.copies, this counts the job's allocations on or near the candidate. A count is
   * undefined if the workloads are unknown. The wire has the count plus one, so that 0 means unknown.
   */
  copies: list({
    read: (count) => (count === 0 ? undefined : int(MAX_U32).read(count) - 1),
    write: (count?: number) => (count === undefined ? 0 : count + 1),
  }),
};
type DecodedFields<F extends Record<string, Field<unknown>>> = { [K in keyof F]: ReturnType<F[K]["read"]> };
export interface Candidate extends DecodedFields<typeof candidateFields> {}
export const CANDIDATE_CODEC = message(candidateFields) as unknown as Field<Candidate>;

/** Returns the price that scores compare, which can be the default. */
export function scoredPrice(candidate: Candidate): number | undefined {
  return candidate.internetPriceMicroUsdPerGb ?? candidate.priceMicroUsdPerGb;
}

export function isScoredPriceUnset({ internetPriceMicroUsdPerGb, isDefaultPrice }: Candidate): boolean {
  return isDefaultPrice === true && internetPriceMicroUsdPerGb === undefined;
}

/** Returns the scored price unless it comes from the default. Traffic that stays on the node is free at any price. */
export function configuredPrice(candidate: Candidate): number | undefined {
  const price = scoredPrice(candidate);
  return isScoredPriceUnset(candidate) && price !== 0 ? undefined : price;
}

export function isVerified({ trust, publicKey }: Candidate): boolean {
  return isTrusted(trust) && publicKey !== undefined;
}

export function isVerifiedAndUp(candidate: Candidate): boolean {
  return isVerified(candidate) && candidate.alive === true;
}
