import type { TargetInstance } from "../../../policy/evaluate/target-ends.js";

/** What a registry says about one instance of a target. */
export interface Instance extends TargetInstance {
  /** The address from which `node` or `zone` was derived. */
  address?: string | undefined;
  /** A registered address that could not be matched with a node, so that `node` is only the one that registered it. */
  unknownAddress?: string | undefined;
  /** The error code of a DNS name that could not be resolved, such as ENOTFOUND. */
  dnsError?: string;
}

/** All instances of each selector's service, whatever their tags and their health. */
export type Instances = ReadonlyMap<string, readonly Instance[]>;
