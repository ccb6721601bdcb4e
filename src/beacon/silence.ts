/**
 * Defines a silence, with which an operator says of one kind of fault at one place "I know" or "that is normal here".
 * diagnosis/silences/ decides which findings it covers. Pure.
 */

export type SilenceTarget =
  | { node: string }
  /** The two names are sorted. */
  | { link: readonly [string, string] }
  /** The target is each node that has all of this metadata in Consul. */
  | { meta: Readonly<Record<string, string>> }
  | { cluster: true };

export interface Silence {
  /** The ID is derived from the target and the kind, so a second silence for both replaces the first. */
  id: string;
  /**
   * `silenced` stops the alarms, and work still avoids the node. `accepted` also counts the node as good. `known`
   * stands for a node's `known` key. A node can write that key itself, so it must not stop a notification.
   */
  mode: "silenced" | "accepted" | "known";
  target: SilenceTarget;
  /** A kind of finding. Only a `known` key has none, and it covers all kinds. */
  kind?: string;
  /** A fault that is worse than this figure is not covered. diagnosis/silences/figures.ts has each kind's unit. */
  upTo?: number;
  /** The silence ends at this Unix time. An accepted fault needs no end. */
  untilMs?: number;
  /** The reason can be empty. */
  reason: string;
}

export function isActive({ untilMs = Infinity }: Silence, nowMs: number): boolean {
  return untilMs > nowMs;
}

/** A node's labels are its metadata in Consul, and the zone and rack that it signs. */
export interface LabelledNode {
  name: string;
  labels: Readonly<Record<string, string | undefined>>;
}

export function namesNode(target: SilenceTarget, { name, labels }: LabelledNode): boolean {
  if ("node" in target) return target.node === name;
  if ("link" in target) return target.link.includes(name);
  return "cluster" in target || Object.entries(target.meta).every(([key, value]) => labels[key] === value);
}

export function labelledNode(
  name: string,
  nodeMeta: Readonly<Record<string, string>> | undefined,
  signed: { zone?: string; rack?: string } | undefined,
): LabelledNode {
  return {
    name,
    labels: { ...nodeMeta, zone: signed?.zone ?? nodeMeta?.["zone"], rack: signed?.rack ?? nodeMeta?.["rack"] },
  };
}
