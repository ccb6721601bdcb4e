/** Reports the peers that the prober cannot send to, such as IPv6 peers of a host without IPv6, as skipped items. */
import type { ProbeReport } from "./probe-report.js";
import type { LeftOutItems } from "../self/left-out.js";

export class SkippedPeers {
  #reportedPeers: readonly string[] = [];

  constructor(
    private readonly leftOut: Pick<LeftOutItems, "add" | "remove">,
    /** Returns the node name for a target ID, or undefined if the node has left since the report. */
    private readonly nameOf: (id: string) => string | undefined,
  ) {}

  update({ ids, error }: ProbeReport["skipped"] = { ids: [], error: "" }): void {
    const items = ids.flatMap((id) => this.nameOf(id) ?? []).map((name) => `node ${name}`);
    for (const item of this.#reportedPeers) if (!items.includes(item)) this.leftOut.remove("probes", item);
    for (const item of items) this.leftOut.add("probes", item, `cannot send to its address: ${error}`);
    this.#reportedPeers = items;
  }
}
