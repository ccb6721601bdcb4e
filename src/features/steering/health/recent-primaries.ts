/**
 * Remembers which instances have had a primary's tag. Despite `enable_tag_override`, Nomad resets a service's tags whenever
 * another service of its client changes, as in any move. The tag is then missing until the failover tool sets it again.
 */
import type { Clock } from "../../../runtime/clock.js";
import { isPrimaryTag } from "../../placement/targets/primaries.js";
import type { Instance } from "./health.js";

/** This outlasts the move of a sibling, during which the group is not read. */
const REMEMBERED_FOR_MS = 600_000;

export class RecentPrimaries {
  readonly #byInstance = new Map<string, { tag: string; seenAtMs: number }>();

  constructor(private readonly clock: Pick<Clock, "monoMs">) {}

  /** Takes note of the instance's tags, and returns it with its `lostTag`, if it has one. */
  observe(allocationId: string, instance: Instance): Instance {
    const nowMs = this.clock.monoMs();
    for (const [key, { seenAtMs }] of this.#byInstance)
      if (nowMs - seenAtMs >= REMEMBERED_FOR_MS) this.#byInstance.delete(key);
    const key = allocationId + instance.key;
    const tag = instance.tags?.find(isPrimaryTag);
    if (tag === undefined) return { lostTag: this.#byInstance.get(key)?.tag, ...instance };
    this.#byInstance.set(key, { tag, seenAtMs: nowMs });
    return instance;
  }
}
