/** Reads the policies and decision records of release 0.1, which can still be in jobs, in Consul KV and in proof files. */
import { converted, int, MAX_U32 } from "../base/fields.js";
import { readPolicyWithParser, type PolicyParseResult, readV1, readV2 } from "./file/policy-file.js";
import { isObject } from "../base/json/read-json.js";

/**
 * Release 0.1 decides by version 1 of the algorithm: a node's latency, jitter and loss are self-reported, and its free
 * bandwidth always counts.
 */
const RULES_VERSION_OF_RELEASE_0_1 = 1;

/**
 * The codec for the version of the decision algorithm. Records of release 0.1 have no such field, so their version is
 * written as 0, which protobuf omits. They then encode to their signed bytes again.
 */
export const RULES_VERSION_CODEC = converted(
  int(MAX_U32),
  (version) => version || RULES_VERSION_OF_RELEASE_0_1,
  (version) => (version === RULES_VERSION_OF_RELEASE_0_1 ? 0 : version),
);

/**
 * Parses a policy as release 0.1 does: names are case-sensitive, and the last of two equal names wins. Workloads that
 * were placed with such a policy can still move, and their decisions can be replayed.
 */
export function readEarlierPolicy(bytes: Uint8Array): PolicyParseResult {
  return readPolicyWithParser(bytes, (text) => {
    const value: unknown = JSON.parse(text);
    return isObject(value) && value["version"] === 2 ? readV2(value) : readV1(value);
  });
}
