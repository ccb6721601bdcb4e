/**
 * Converts between what the page shows and the fragment of its URL, such as `#traffic`, `#link=node-1,node-2` or
 * `#placement=near-pg&node=node-3`. Pure.
 */

const TABS = ["nodes", "faults", "workloads", "traffic", "placement", "policy"] as const;
export type Tab = (typeof TABS)[number];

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
  item?: Item | undefined;
}

/** Returns the fragment with its `#`, or an empty string for the first view. */
export function addressOf({ tab, policy, item }: View): string {
  const parts = [
    ...(tab === defaultTabOf(item) ? [] : [policy === undefined ? tab : `${tab}=${encodeURIComponent(policy)}`]),
    ...(item === undefined ? [] : [`${item.type}=${valuesOf(item).map(encodeURIComponent).join()}`]),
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
      return { key, values: values.split(",").map(decode) };
    });
  const item = parts.map(({ key, values }) => itemOf(key, values)).find(Boolean);
  const tab = TABS.find((name) => parts.some(({ key }) => key === name)) ?? defaultTabOf(item);
  const hasPolicies = tab === "placement" || tab === "policy";
  const policy = parts.find(({ key }) => hasPolicies && key === tab)?.values[0] || undefined;
  return { tab, policy, item };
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
