/** Keeps the peers that the prober cannot probe, such as IPv6 peers of a host without IPv6, among the items left out. */
import type { ProbeReport } from "./prober-messages.js";
import type { LeftOut } from "../self/left-out.js";

export class SkippedPeers {
  #items: readonly string[] = [];

  constructor(
    private readonly leftOut: Pick<LeftOut, "add" | "remove">,
    /** The node's name for a target's ID. Undefined if the node is gone since the report. */
    private readonly nameOf: (id: string) => string | undefined,
  ) {}

  reported({ ids, error }: ProbeReport["skipped"] = { ids: [], error: "" }): void {
    const items = ids.flatMap((id) => this.nameOf(id) ?? []).map((name) => `node ${name}`);
    for (const item of this.#items) if (!items.includes(item)) this.leftOut.remove("probes", item);
    for (const item of items) this.leftOut.add("probes", item, `cannot send to its address: ${error}`);
    this.#items = items;
  }
}
