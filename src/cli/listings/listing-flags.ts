/** Defines the flags of the listings: which nodes they show, in which order, and in which format. */
import { Args, Flags, type Interfaces } from "@oclif/core";
import type { NodeView } from "../../beacon/trust/node-view.js";
import { failOnFlag, repeatable, sourceFlags, watchFlags } from "../command/flags/flags.js";
import { SORT_KEYS } from "../sources/choose-nodes.js";
import { UNLIMITED_WIDTH } from "../terminal/columns.js";
import type { NodeTableOptions } from "./node-state.js";

const selectionHelpGroup = { helpGroup: "SELECTION" };

export const readingFlags = {
  ...sourceFlags,
  ...watchFlags,
  strict: Flags.boolean({
    summary:
      "Exit with code 3 if a record fails verification, or if the values may be out of date. " +
      "To fail on a slow or lossy node, use --fail-on.",
  }),
  ...failOnFlag,
  node: Flags.string({
    summary: "Show only this node: name, node ID or key ID (at least 4 characters of an ID). Repeatable.",
    helpValue: "NAME|ID",
    ...repeatable,
    ...selectionHelpGroup,
  }),
  filter: Flags.string({
    summary:
      "Show only nodes that match this expression, such as latency<=20, loss<1%, capability=vm or jitter=unknown. " +
      "If you repeat the flag, a node must match all expressions.",
    helpValue: "EXPR",
    ...repeatable,
    ...selectionHelpGroup,
  }),
  sort: Flags.option({
    summary: "Field to sort by. The best value comes first, and unknown values come last.",
    options: SORT_KEYS,
    default: "name" as const,
    ...selectionHelpGroup,
  })(),
};

/** Lets a command take node names as arguments as well as with --node. PlainCommand merges the two. */
export const nodesArgument = {
  args: {
    node: Args.string({
      description: "Show only these nodes: name, node ID or key ID (at least 4 characters of an ID).",
      multiple: true,
    }),
  },
  flags: { node: readingFlags.node },
};

export type ReadingFlags = Interfaces.InferredFlags<typeof readingFlags>;

const FORMATS = ["listing", "table", "wide"] as const;

export const formatFlag = {
  format: Flags.option({
    summary: "Output format. `wide` is a table with all columns. Default: table in a terminal, otherwise listing.",
    options: FORMATS,
  })(),
};

type NodeRenderer = (nodes: readonly NodeView[], options: NodeTableOptions) => string;

export function rendererForFormat(
  format: (typeof FORMATS)[number] | undefined,
  { table, listing }: Record<"table" | "listing", NodeRenderer>,
): NodeRenderer {
  return (nodes, options) => {
    const isListing = format === undefined ? options.columns === Infinity : format === "listing";
    if (isListing) return listing(nodes, options);
    return table(nodes, format === "wide" ? { ...options, columns: UNLIMITED_WIDTH } : options);
  };
}
