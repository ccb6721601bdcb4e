/** The leader publishes in its lock how each policy's ranks fare, so the status ends with its leadership. */
import { parseObject } from "../../../beacon/json/read-json.js";

export interface RankStatus {
  policy: string;
  /** The leader cannot keep the ranks up to date, for this reason. */
  problem?: string;
  /** Each sentence names something that makes the ranks less useful. */
  warnings: readonly string[];
}

/** Returns undefined if the leader does not rank by the policy. The lock is not signed, and can hold anything. */
export function parseRankStatus(lockValue: Uint8Array, policy: string): RankStatus | undefined {
  const entries = asList(parseObject(lockValue)?.["ranks"]) as (Record<string, unknown> | null)[];
  const entry = entries.find((one) => one?.["policy"] === policy);
  if (!entry) return undefined;
  const { problem, warnings } = entry;
  return {
    policy,
    ...(typeof problem === "string" && { problem }),
    warnings: asList(warnings).filter((warning) => typeof warning === "string"),
  };
}

function asList(value: unknown): unknown[] {
  return Array.isArray(value) ? value : [];
}
