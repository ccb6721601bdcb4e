import type { TargetInstance } from "../../../policy/evaluate/target-ends.js";

/** What a registry says about one instance of a target. */
export interface Instance extends TargetInstance {
  /** The address from which `node` or `zone` was derived. */
  address?: string | undefined;
  /** A registered address that could not be matched with a node, so that `node` is only the one that registered it. */
  unknownAddress?: string | undefined;
  /** True if a check of the service, rather than of its node, has the status `warning`. */
  hasOwnWarning?: boolean | undefined;
  /** The error code of a DNS name that could not be resolved, such as ENOTFOUND. */
  dnsError?: string;
  /** True if a recent answer for a DNS name was in another zone. */
  isChanging?: boolean;
  /** Present in the leader if the instance's host has a Consul agent, but no sidecar. */
  measurement?: Measurement;
}

/** What the sidecars' handshakes say about a host's place. An `unlisted` host exceeds the limits, and gets none. */
export type Measurement =
  | { state: "locating" | "unlisted" }
  | { state: "located"; zone: string | undefined; nodes: readonly string[]; rttUs: number; isClear: boolean }
  | { state: "failed"; reason: "unreached" | "no-measurer" | "site-gone" | "too-many"; zone?: string | undefined };

/** All instances of each selector's service, whatever their tags and their health. */
export type Instances = ReadonlyMap<string, readonly Instance[]>;
