/**
 * Converts between what the page shows and the fragment of its URL, such as `#traffic`, `#link=node-1,node-2` or
 * `#placement=near-pg&node=node-3&measure=loss`. Pure.
 */

const TABS = ["nodes", "faults", "workloads", "traffic", "placement", "policy"] as const;
export type Tab = (typeof TABS)[number];

export const LINK_METRICS = ["latency", "loss", "jitter", "bandwidth"] as const;
export type LinkMetric = (typeof LINK_METRICS)[number];

const PERIODS = ["month", "day", "hour"] as const;

/** The panel beside the map shows one item. A fault has no ID until it has an incident. */
export type Item =
  | { type: "node"; name: string }
  | { type: "link"; from: string; to: string }
  | { type: "incident"; id: string }
  | { type: "fault"; kind: string; sinceMs: number; nodes: readonly string[] };

export interface View {
  tab: Tab;
  /** The policy that is chosen in the tab "placement" or "policy". */
  policy?: string | undefined;
  /** The filter of the tab "workloads". */
  filter?: string | undefined;
  item?: Item | undefined;
  /** The map's value. The default is the latency. */
  measure?: LinkMetric | undefined;
  /** The charts' period. By default they follow the worst fault, and show the day while there is none. */
  period?: (typeof PERIODS)[number] | undefined;
  /** The pair in the chart of zones. An empty name stands for the nodes without a zone. */
  zones?: readonly [string, string] | undefined;
}

/** Returns the fragment with its `#`, or an empty string for the first view. */
export function addressOf({ tab, policy, filter, item, measure, period, zones }: View): string {
  const parts = [
    ...(tab === defaultTabOf(item) ? [] : [policy === undefined ? tab : `${tab}=${encodeURIComponent(policy)}`]),
    ...(tab === "workloads" && filter ? [`filter=${encodeURIComponent(filter)}`] : []),
    ...(item === undefined ? [] : [`${item.type}=${valuesOf(item).map(encodeURIComponent).join()}`]),
    ...(measure === undefined || measure === "latency" ? [] : [`measure=${measure}`]),
    ...(period === undefined ? [] : [`period=${period}`]),
    ...(zones === undefined ? [] : [`zone=${encodeURIComponent(zones[0])}&peer=${encodeURIComponent(zones[1])}`]),
  ];
  return parts.length === 0 ? "" : `#${parts.join("&")}`;
}

/** Ignores what it does not know, and a full stop or comma that was copied from the end of a sentence. */
export function parseAddress(fragment: string): View {
  const parts = fragment
    .replace(/^#|[.,]$/g, "")
    .split("&")
    .map((part) => {
      const [key = "", values = ""] = part.split("=");
      // Chat programs and browsers can encode the commas between the values.
      const isEncodedList = (key === "link" || key === "fault") && !values.includes(",");
      return { key, values: values.split(isEncodedList ? /%2C/i : ",").map(decode) };
    });
  const item = parts.map(({ key, values }) => itemOf(key, values)).find(Boolean);
  const tab = TABS.find((name) => parts.some(({ key }) => key === name)) ?? defaultTabOf(item);
  const hasPolicies = tab === "placement" || tab === "policy";
  const valueOf = (name: string) => parts.find(({ key }) => key === name)?.values[0];
  const policy = (hasPolicies && valueOf(tab)) || undefined;
  const measure = LINK_METRICS.find((name) => name === valueOf("measure"));
  const period = PERIODS.find((name) => name === valueOf("period"));
  const zone = valueOf("zone");
  const zones = zone === undefined ? undefined : ([zone, valueOf("peer") ?? zone] as const);
  return { tab, policy, filter: valueOf("filter"), item, measure, period, zones };
}

function defaultTabOf(item: Item | undefined): Tab {
  return item?.type === "incident" || item?.type === "fault" ? "faults" : "nodes";
}

function valuesOf(item: Item): readonly (string | number)[] {
  switch (item.type) {
    case "node":
      return [item.name];
    case "link":
      return [item.from, item.to];
    case "incident":
      return [item.id];
    case "fault":
      return [item.kind, item.sinceMs, ...item.nodes];
  }
}

function itemOf(type: string, [first, second = "", ...rest]: readonly string[]): Item | undefined {
  if (!first) return undefined;
  if (type === "node") return { type, name: first };
  if (type === "incident") return { type, id: first };
  if (type === "link" && second !== "") return { type, from: first, to: second };
  if (type === "fault" && /^\d{1,15}$/.test(second)) return { type, kind: first, sinceMs: Number(second), nodes: rest };
  return undefined;
}

/** Unlike decodeURIComponent(), this does not throw on a stray `%`. */
function decode(text: string): string {
  return new URLSearchParams(`value=${text}`).get("value") ?? "";
}
