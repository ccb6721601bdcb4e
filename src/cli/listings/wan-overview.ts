/** Joins several datacenters for `cluster metrics` and `cluster list`. Each one is diagnosed by itself. */
import { type ClusterHealth, clusterHealthOf } from "../../beacon/diagnosis/verdict.js";
import { ClusterCache } from "../../beacon/quality/cluster-cache.js";
import type { NodeView } from "../../beacon/trust/node-view.js";
import { withDatacenterInName } from "../../policy/across-datacenters.js";
import { type DeniedPart, readCluster } from "../sources/consul-reader.js";
import type { WanSource } from "../sources/source.js";
import { verdictJson } from "../faults/verdict-json.js";
import { nodeStates, type StateText } from "./node-state.js";
import { verdictText } from "../faults/status-line.js";
import { missingText, readWan, type Wan } from "../sources/wan-reader.js";
import { nameWithDistance, wanJson } from "./wan-view.js";

interface Diagnosed {
  /** The names of these nodes end with the datacenter, and those in the verdict do not. */
  nodes: readonly NodeView[];
  states: readonly StateText[];
  verdict: ClusterHealth;
  denied: ReadonlySet<DeniedPart>;
}

const WORST_FIRST: readonly ClusterHealth["level"][] = ["bad", "degraded", "unknown", "good"];
const NOT_TESTED = "Not tested: loss between datacenters.";

/** With `mayLackKv`, a token that reads only the catalog is enough. Rejects like readWan(). */
export async function readOverview({ consul, trust, wanted }: WanSource, mayLackKv: boolean, until: AbortSignal) {
  const read = async (datacenter: string, signal: AbortSignal): Promise<Diagnosed> => {
    const cache = new ClusterCache();
    const denied = new Set<DeniedPart>();
    const onDenied = mayLackKv ? (part: DeniedPart) => denied.add(part) : undefined;
    const nodes = await readCluster(consul, { datacenter, trust, cache, signal, onDenied });
    const nowMs = Date.now();
    const links = cache.links(nodes, nowMs);
    const verdict = clusterHealthOf({ nodes, links, silent: [], nowMs, areLinksDenied: denied.has("states") });
    return { nodes: nodes.map(withDatacenterInName), states: nodeStates(nodes, nowMs, verdict), verdict, denied };
  };
  return new Overview(await readWan(consul, wanted, read, until));
}

export class Overview {
  constructor(readonly wan: Wan<Diagnosed>) {}

  get worst() {
    const rank = ({ verdict }: Diagnosed) => WORST_FIRST.indexOf(verdict.level);
    return this.wan.datacenters.reduce((worst, one) => (rank(one) < rank(worst) ? one : worst));
  }

  /** A check must not pass on a datacenter that it could not read. */
  get missingReasons(): string[] {
    return this.wan.missing.map(({ name, status }) => `${name} could not be read (${status})`);
  }

  statesOf(shown: readonly NodeView[]): (StateText | undefined)[] {
    const all = new Map(this.wan.datacenters.flatMap(({ nodes, states }) => nodes.map((view, i) => [view, states[i]])));
    return shown.map((view) => all.get(view));
  }

  headerLines(nowMs: number): string[] {
    const { wan } = this;
    return [
      ...wan.missing.map(missingText),
      ...wan.datacenters.map(({ name, verdict }) => `${nameWithDistance(wan, name)}: ${verdictText(verdict, nowMs)}`),
      `~ round trip from ${wan.origin}, estimated from Consul's WAN coordinates`,
      `A node's values are measured within its datacenter. ${NOT_TESTED}`,
    ];
  }

  /** The common verdict is that of the worst datacenter, and it is bad if one is missing. */
  json(nowMs: number) {
    const { wan, worst } = this;
    const verdict = verdictJson(worst.verdict, nowMs);
    const ofWorst = { suspect: `${worst.name}: ${verdict.suspect}`, basis: verdict.basis && NOT_TESTED };
    const ofMissing = {
      state: "consul-silent",
      bad: true,
      level: "bad",
      suspect: `${wan.missing.map(({ name }) => name).join(", ")} could not be read.`,
      proof: wan.missing.map(missingText).join(" "),
      advice: "",
      basis: "",
    } as const;
    return {
      verdict: { ...verdict, ...(wan.missing.length > 0 ? ofMissing : ofWorst) },
      ...wanJson(wan, (one) => ({ verdict: verdictJson(one.verdict, nowMs) })),
    };
  }
}
