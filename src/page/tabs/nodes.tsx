/** Shows the table of all hosts, with a text filter. Bad hosts come first unless the user sorts by another column. */
import { signal } from "@preact/signals";
import { useRef } from "preact/hooks";
import { compareNames } from "../../base/text/natural-order.js";
import { percentText } from "../../base/text/figure-text.js";
import type { PageNode } from "../../sidecar/view/live-state.js";
import { formatDollars, formatDuration, formatUptime, formatMbit } from "../../cli/terminal/format-values.js";
import { countedNames } from "../../cli/faults/problems.js";
import { Filter, matches, usePages } from "./lists.js";
import { nomadStateOf } from "./nomad.js";
import { ItemLink } from "../address/router.js";
import { cluster, verdictKey } from "../state.js";
import { compactLatencyText, hostStateText } from "../words.js";

interface Column {
  name: string;
  /** Returns the sort key. Hosts for which it is undefined come last in both directions. */
  value: (node: PageNode) => number | string | undefined;
  text: (node: PageNode) => string;
  /** The width fits most values, so that an update moves no column. The last column has none and takes the rest. */
  widthRem?: number;
  isNumber?: true;
  /** True if the column is shown only in a cluster with several zones. */
  needsZones?: true;
}

const textOrDash = <T,>(value: T | undefined, write: (value: T) => string): string =>
  value === undefined ? "–" : write(value);

/** Builds a numeric column that shows its value as `write` formats it. */
function numberColumn({
  write,
  ...column
}: Pick<Column, "name" | "widthRem" | "needsZones"> & {
  value: (node: PageNode) => number | undefined;
  write: (value: number, node: PageNode) => string;
}): Column {
  return { ...column, isNumber: true, text: (node) => textOrDash(column.value(node), (value) => write(value, node)) };
}

const hasTariff = (node: PageNode): boolean => node.internetPriceMicroUsdPerGb !== undefined;
const stateText = (node: PageNode): [string, boolean] =>
  cluster.value === undefined ? ["", false] : hostStateText(node, cluster.value.verdict);
const COLUMNS: readonly Column[] = [
  { name: "node", value: ({ name }) => name, text: ({ name }) => name, widthRem: 5 },
  {
    name: "state",
    value: (node) => `${stateText(node)[1] ? 0 : 1} ${node.name}`,
    text: (node) =>
      [stateText(node)[0], ageText(node), nomadStateOf(node.name)?.word, node.hasUndatedKey && `"known" has no date`]
        .filter(Boolean)
        .join(", "),
    widthRem: 12,
  },
  { name: "zone", value: ({ zone }) => zone, text: ({ zone }) => zone ?? "–", widthRem: 6, needsZones: true },
  numberColumn({
    name: "in zone",
    value: ({ zoneLatencyUs }) => zoneLatencyUs,
    write: compactLatencyText,
    widthRem: 5.5,
    needsZones: true,
  }),
  numberColumn({
    name: "latency",
    value: ({ latencyUs }) => latencyUs,
    write: (us, { isEstimated }) => `${isEstimated === true ? "~" : ""}${compactLatencyText(us)}`,
    widthRem: 5.5,
  }),
  numberColumn({ name: "jitter", value: ({ jitterUs }) => jitterUs, write: compactLatencyText, widthRem: 5.5 }),
  numberColumn({
    name: "loss",
    value: ({ lossRatio }) => lossRatio,
    write: percentText,
    widthRem: 5,
  }),
  numberColumn({
    name: "price",
    value: (node) => node.internetPriceMicroUsdPerGb ?? node.priceMicroUsdPerGb,
    write: (micro, node) => `${formatDollars(micro / 1e6)}/GB${hasTariff(node) ? "†" : ""}`,
    widthRem: 7,
  }),
  numberColumn({
    name: "reputation",
    value: ({ reputation }) => reputation?.score,
    write: (score) => score.toFixed(2),
    widthRem: 6,
  }),
  numberColumn({ name: "uptime", value: ({ uptime }) => uptime?.ratio, write: formatUptime, widthRem: 5 }),
  numberColumn({ name: "observed", value: ({ uptime }) => uptime?.observedMs, write: formatDuration, widthRem: 5.5 }),
  { name: "trust", value: ({ trust }) => trust, text: ({ trust }) => trust, widthRem: 6 },
  { name: "bandwidth", value: ({ bandwidth }) => bandwidth.freeKbit, text: bandwidthText, widthRem: 17 },
  { name: "workloads", value: ({ workloads }) => workloads?.length, text: workloadsText },
];

const sortOrder = signal<{ by: string; isDown: boolean }>({ by: "state", isDown: false });
const filter = signal("");

export function Nodes() {
  const { by, isDown } = sortOrder.value;
  const { nodes: all = [] } = cluster.value ?? {};
  const hasZones = new Set(all.flatMap(({ zone }) => zone ?? [])).size > 1;
  const columns = COLUMNS.filter(({ needsZones }) => hasZones || !needsZones);
  const found = all.filter((node) =>
    matches(filter.value, [...COLUMNS.map(({ text }) => text(node)), node.datacenter, ...(node.capabilities ?? [])]),
  );
  const table = useRef<HTMLTableElement>(null);
  const nodes = useStableOrder(found, table.current);
  const { rows, more } = usePages(nodes);
  return (
    <>
      <Filter text={filter} what="nodes" example="docker down eu-1" />
      <div class="wide">
        <table ref={table}>
          <colgroup>
            {columns.map(({ name, widthRem }) => (
              <col key={name} style={widthRem === undefined ? {} : { width: `${widthRem}rem` }} />
            ))}
          </colgroup>
          <thead>
            <tr>
              {columns.map(({ name, isNumber }) => (
                <th
                  key={name}
                  scope="col"
                  class={isNumber === true ? "number" : ""}
                  aria-sort={by === name ? (isDown ? "descending" : "ascending") : "none"}
                >
                  <button onClick={() => (sortOrder.value = { by: name, isDown: by === name && !isDown })}>
                    {name}
                    {by === name && name !== "state" ? (isDown ? " ↓" : " ↑") : ""}
                  </button>
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {rows.map((node) => (
              <tr key={node.name} class={node.isCurrent ? "" : "last"}>
                {columns.map(({ name, text, isNumber }) => (
                  <td
                    key={name}
                    class={isNumber === true ? "number" : name === "state" && stateText(node)[1] ? "bad" : ""}
                  >
                    {name === "node" ? (
                      <ItemLink item={{ type: "node", name: node.name }}>{node.name}</ItemLink>
                    ) : (
                      text(node)
                    )}
                  </td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      {nodes.some(hasTariff) && (
        <p class="quiet">† The node has prices by destination. This one is for the internet.</p>
      )}
      {nodes.length === 0 && <p class="quiet">No node matches.</p>}
      {more}
    </>
  );
}

function sortHosts(nodes: readonly PageNode[]): PageNode[] {
  const { by, isDown } = sortOrder.value;
  const column = COLUMNS.find(({ name }) => name === by);
  return [...nodes].sort((a, b) => {
    const [x, y] = [column?.value(a), column?.value(b)];
    if (x === undefined || y === undefined) return Number(x === undefined) - Number(y === undefined);
    return (
      (isDown ? -1 : 1) * (typeof x === "number" && typeof y === "number" ? x - y : compareNames(String(x), String(y)))
    );
  });
}

/**
 * Returns the nodes in a stable order. They are sorted again if the user changes the sorting or the filter. A new
 * verdict or number of nodes sorts them too, but not while the table is hovered or focused.
 */
function useStableOrder(nodes: readonly PageNode[], at: Element | null): PageNode[] {
  const kept = useRef<{ reason: string; choice: string; names: string[] }>({ reason: "", choice: "", names: [] });
  const choice = `${sortOrder.value.by} ${sortOrder.value.isDown} ${filter.value}`;
  const reason = `${verdictKey.value}\n${nodes.length}`;
  const isTouched = at?.matches(":hover, :focus-within") === true && kept.current.choice === choice;
  if (!isTouched && (kept.current.reason !== reason || kept.current.choice !== choice))
    kept.current = { reason, choice, names: sortHosts(nodes).map(({ name }) => name) };
  const { names } = kept.current;
  const byName = new Map(nodes.map((node) => [node.name, node]));
  const isKept = new Set(names);
  return [...names.flatMap((name) => byName.get(name) ?? []), ...nodes.filter(({ name }) => !isKept.has(name))];
}

/** The row of a node that is down has its last known values. */
function ageText({ isCurrent, signedAtMs }: PageNode): string | undefined {
  if (isCurrent || signedAtMs === undefined) return undefined;
  return `values ${formatDuration((cluster.value?.atMs ?? 0) - signedAtMs)} old`;
}

function bandwidthText({ bandwidth: { limitKbit, freeKbit, usedKbit, isMeasured, isAtLeast } }: PageNode): string {
  if (limitKbit === undefined) return textOrDash(usedKbit, (kbit) => `uses ${formatMbit(kbit / 1_000)}`);
  const limit = `${isAtLeast ? "at least " : ""}${formatMbit(limitKbit / 1_000)}${isMeasured ? "" : " (declared)"}`;
  return freeKbit === undefined ? limit : `free ${formatMbit(freeKbit / 1_000).replace(" Mbit/s", "")} of ${limit}`;
}

/** Names the first two workloads and counts the rest. Those of a host that is down are marked with "ran". */
function workloadsText({ workloads, isCurrent }: PageNode): string {
  if (workloads === undefined) return "–";
  const names = countedNames(
    workloads.filter(({ status }) => status === "running" || status === "pending").map((work) => work.name),
  );
  const text = `${names.slice(0, 2).join(", ")}${names.length > 2 ? `, ${names.length - 2} more` : ""}`;
  return text === "" ? "none" : isCurrent ? text : `ran: ${text}`;
}
