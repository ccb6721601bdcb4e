/**
 * Writes faults as one page of plain text for a reader who does not know this product, such as a network team. It names
 * every node with its address, and gives whole times in UTC.
 */
import { causeWords, noCauseText, refusalsOf } from "../../beacon/diagnosis/causes/words.js";
import type { Finding } from "../../beacon/diagnosis/findings.js";
import { type FindingKind, KINDS } from "../../beacon/diagnosis/kinds.js";
import type { Fault } from "../../beacon/diagnosis/summary/faults.js";
import { endsEarly, lastHopText, traceLines } from "../../beacon/diagnosis/summary/hops.js";
import { endpointText, tcpFailureText } from "../../beacon/diagnosis/summary/servers.js";
import type { ClusterHealth } from "../../beacon/diagnosis/verdict.js";
import { aboutText, adviceText, causeWordsOf, linkIssueText } from "../../beacon/diagnosis/wording.js";
import { bytesText, percentText } from "../../base/text/figure-text.js";
import type { Incident } from "../../beacon/incidents/incident.js";
import { faultText, incidentText } from "../../beacon/incidents/wording.js";
import { formatTimeSpan } from "../../base/text/time-text.js";
import type { DependencyOutage, NodeView } from "../../beacon/trust/node-view.js";
import { formatIsoTime, pluralize } from "../terminal/format-values.js";
import { printable } from "../terminal/printable.js";
import { presentIfWorse } from "./fault-list.js";
import { consulAdvice } from "./outages.js";
import { outageText } from "./problems.js";
import { statusLineOf } from "./status-line.js";
import { wrapWords } from "../terminal/wrap.js";

export interface ReportInputs {
  nodes: readonly NodeView[];
  verdict: ClusterHealth;
  /** The present faults, or one incident. */
  faults: readonly (Fault | Incident)[];
  nowMs: number;
}

/** Each row is a heading with its lines. A row without lines is left out. */
type Rows = Record<string, readonly (string | false | undefined)[]>;

const MAX_COLUMNS = 100;
const HEADING_COLUMNS = 13;
const MAX_FAULTS = 3;
const MAX_LISTED_NODES = 6;
/** A node can have signed a record this long after an outage began, as its clock shows it. */
const CLOCK_SKEW_MS = 15_000;

/** For each kind whose name does not explain it, this says what was seen, and what that rules out. */
const EXPLANATIONS: Partial<Record<FindingKind, { seen: string; ruledOut?: string }>> = {
  "some-paths": {
    seen: "Traffic gets through from some source ports but not from others, which suggests that one of several parallel routes or cables is broken.",
    ruledOut: "An outage of the whole connection or of a node: traffic from other source ports gets through.",
  },
  "no-answer": { seen: "No UDP test packet gets a reply." },
  "probe-port": { seen: "No UDP test packet gets a reply.", ruledOut: "An outage of the node: it accepts TCP." },
  "new-flows": {
    seen: "The first packets from new source ports are lost.",
    ruledOut: "A broken link: established flows still work.",
  },
  loss: {
    seen: "Some of the small UDP test packets are lost.",
    ruledOut: "An MTU problem: the lost packets are small.",
  },
  "large-packets": {
    seen: "Large UDP test packets are lost.",
    ruledOut: "Loss of packets of all sizes, because small test packets are lost less often than large ones.",
  },
  tcp: { seen: "TCP to Consul's gossip port (8301 by default) fails.", ruledOut: "A broken link: UDP gets through." },
  "consul-port": {
    seen: "Consul's gossip port (8301 by default) is closed on this node.",
    ruledOut: "A broken link: test packets get through.",
  },
  "workload-ports": {
    seen: "Nomad, the job scheduler, gives each workload a TCP port on its node, to which other nodes connect.",
  },
  "not-publishing": {
    seen: "The node's measurements do not reach Consul.",
    ruledOut: "An outage of the node: it still responds.",
  },
  "nomad-servers": { seen: "Nomad is the job scheduler. Each node must be able to reach its servers over TCP." },
  flapping: { seen: "The link repeatedly loses all packets for a few seconds." },
  slow: { seen: "The round-trip time is far above its usual value." },
  "late-tail": { seen: "Some replies take far longer than usual." },
};

const RULED_OUT_BY_SCOPE: Partial<Record<Finding["scope"], string>> = {
  host: "A fault of the whole network: the links between the other nodes do not have this fault.",
  boundary: "A fault of a single node: several links between the two groups are affected.",
};

export function reportText(inputs: ReportInputs, terminalColumns = Infinity): string {
  const columns = Math.min(terminalColumns, MAX_COLUMNS);
  const section = (title: string, rows: Rows) => sectionText(title, rows, columns);
  const { nodes, verdict, faults, nowMs } = inputs;
  const outages = faults.some((fault) => "id" in fault) ? [] : verdict.silent.slice(0, 1);
  const sections = [
    ...outages.map((outage) => section("FAULT", outageRows(outage, inputs))),
    ...faults
      .slice(0, MAX_FAULTS)
      .map((fault) => section("id" in fault ? `FAULT (incident ${fault.id})` : "FAULT", faultRows(fault, inputs))),
  ];
  const { suspect, proof, basis } = statusLineOf(verdict, nowMs);
  const more = faults.length - MAX_FAULTS;
  const cluster = `the ${pluralize(nodes.length, "node")} (machines) of the Consul cluster ${nodes[0]?.datacenter ?? ""}`;
  return [
    ["NETWORK REPORT", ...wrapWords(printable(`Written at ${timeText(nowMs)} about ${cluster}.`), columns)].join("\n"),
    ...(sections.length > 0 ? sections : [section("NO FAULT IS KNOWN", { State: [`${suspect} ${proof}`, basis] })]),
    ...(more > 0 ? [`This report omits ${pluralize(more, "further fault")}.`] : []),
    section("HOW IT WAS MEASURED", methodRows(inputs)),
  ].join("\n\n");
}

function namedNode(nodes: readonly NodeView[], node: string): string {
  const view = nodes.find(({ name }) => name === node);
  return `${node} (${view?.state?.record.probe?.address ?? view?.address ?? "address unknown"})`;
}

function outageRows(outage: DependencyOutage, { nodes, nowMs }: ReportInputs): Rows {
  // Without Consul, only the record of the reader's own node is still renewed.
  const [own, other] = nodes.filter(({ state }) => (state?.record.issuedAtMs ?? 0) > outage.sinceMs + CLOCK_SKEW_MS);
  const where = own && !other ? namedNode(nodes, own.name) : "the node on which the report was written";
  return {
    What: [outageText(outage)],
    Where: [`Observed from ${where}.`],
    When: [whenText({ sinceMs: outage.sinceMs }, "", nowMs)],
    "Next step": [outage.source !== "this-host" && consulAdvice(outage)],
  };
}

function faultRows(fault: Fault | Incident, { nodes, verdict, nowMs }: ReportInputs): Rows {
  const incident = "id" in fault ? fault : undefined;
  const present = presentIfWorse(incident, verdict);
  const finding = present === undefined ? fault.finding : { ...fault.finding, worst: present };
  const { kind, scope, worst, hint, traces = [] } = finding;
  const named = (node: string): string => namedNode(nodes, node);
  const isOfAgent =
    hint?.type === "clock" ||
    (hint?.type === "agent" && hint.cause !== "replaced") ||
    ["agent-down", "gossip-lost", "sidecar-down"].includes(fault.condition ?? "");
  const { seen, ruledOut } = (isOfAgent || hint?.type === "target-host" ? undefined : EXPLANATIONS[kind]) ?? {};
  const link = worst && `between ${named(worst.from.name)} and ${named(worst.to.name)}`;
  return {
    What: [`${incident === undefined ? faultText(fault) : incidentText(incident)} ${seen ?? ""}`],
    Where: [whereText(finding, named), lastRoutersText(finding)],
    When: [whenText(incident ?? finding, aboutText(finding), nowMs)],
    Measured: [
      worst && `${incident === undefined || present ? "Now" : "During the fault"}, ${link}: ${linkIssueText(worst)}.`,
      ...directionLines(finding, named),
      incident && !present && worst?.kind === "loss" && lossBasisText(incident),
      worst?.kind === "some-paths" && "The percentage of affected flows is a rough estimate, based on a sample.",
      causeWordsOf(finding)?.proof,
      hint?.type === "server" && `A TCP connection to ${endpointText(hint)} ${tcpFailureText(hint.failure)}.`,
    ],
    Counters: isOfAgent ? [] : counterLines(finding, named),
    Hops: traces.flatMap((trace) => [
      lastHopText(named(trace.node), trace) ?? `A traceroute from ${named(trace.node)} found no hops.`,
      ...[`Traced to ${named(trace.peer)} at ${timeText(trace.atMs)}`, ...traceLines(trace)].map((one) => `- ${one}`),
    ]),
    "Ruled out": [
      isOfAgent ? "An outage of the machine: it still responds." : ruledOut,
      worst && RULED_OUT_BY_SCOPE[scope],
      incident?.untilMs === undefined && otherLinksText(verdict),
    ],
    "Next step": nextStepLines(fault),
  };
}

function lossBasisText({ finding: { worst, links } }: Incident): string {
  if (worst?.isEarly !== false)
    return "This figure may be based on only a few packets, so the real loss may be far lower.";
  return `${links > 1 ? "This figure is the average over the faulty links. " : ""}The loss was this high for a minute or more.`;
}

function lastRoutersText({ traces = [] }: Finding): string | false {
  const ends = traces.filter(endsEarly).map(({ node, failing }) => `${failing?.hops.at(-1)} from ${node}`);
  return ends.length > 0 && `Failing flows get as far as router ${ends.join(", and ")}.`;
}

function whereText({ scope, nodes, sides, links, hint }: Finding, named: (node: string) => string): string {
  const list = (names: readonly string[]): string =>
    names.slice(0, MAX_LISTED_NODES).map(named).join(", ") +
    (names.length > MAX_LISTED_NODES ? ` and ${names.length - MAX_LISTED_NODES} more` : "");
  const count = links === 0 ? "" : ` It affects ${pluralize(links, "link")}.`;
  if (sides !== undefined)
    return `Between two groups of nodes. One has ${list(sides[0].nodes)}. The other has ${list(sides[1].nodes)}.${count}`;
  if (hint?.type === "server")
    return `On the path from ${list(nodes) || "several nodes"} to the server ${endpointText(hint)}, or at that server.`;
  if (hint?.type === "clock") return `At ${list(nodes) || "several nodes"}, and not in the network.`;
  if (hint?.type === "ports" && scope === "cluster")
    return `At ${hint.count} nodes, one of which has the address ${hint.address}.`;
  if (hint?.type === "group") return `Between ${hint.size} nodes, among them ${list(hint.named)}.${count}`;
  if (scope === "link") return `On the path between ${nodes.toSorted().map(named).join(" and ")}.`;
  return scope === "host"
    ? `At ${list(nodes)}, or on its connection to the network.${count}`
    : `Throughout the cluster.${count}`;
}

function whenText(
  times: Partial<Pick<Incident, "sinceMs" | "untilMs" | "isCutShort" | "occurrences">>,
  about: string,
  nowMs: number,
) {
  const { sinceMs, untilMs, isCutShort, occurrences = 1 } = times;
  if (sinceMs === undefined) return "The start time is unknown. The fault is ongoing.";
  const span = `${formatTimeSpan((untilMs ?? nowMs) - sinceMs)}${occurrences > 1 ? `, during which it occurred ${occurrences} times` : ""}`;
  if (untilMs === undefined) return `Since ${about}${timeText(sinceMs)} (${span}). The fault is ongoing.`;
  const end = isCutShort
    ? "Monitoring stopped at that time, so the fault may have lasted longer."
    : "The fault has ended.";
  return `From ${about}${timeText(sinceMs)} to ${about}${timeText(untilMs)} (${span}). ${end}`;
}

function directionLines({ worst }: Finding, named: (node: string) => string): string[] {
  if (worst === undefined) return [];
  const { kind, from, to, forwardLossRatio, backwardLossRatio } = worst;
  if (forwardLossRatio === undefined || backwardLossRatio === undefined)
    return ["loss", "some-paths", "no-answer"].includes(kind)
      ? ["Loss is measured per round trip, so its direction is unknown."]
      : [];
  return [
    `Loss from ${named(from.name)} to ${named(to.name)}: ${percentText(forwardLossRatio)}`,
    `Loss from ${named(to.name)} to ${named(from.name)}: ${percentText(backwardLossRatio)}`,
  ];
}

function counterLines({ counters = [], worst }: Finding, named: (node: string) => string): (string | undefined)[] {
  if (counters.length === 0) return worst === undefined ? [] : ["The kernel's error counters are not available."];
  const risen = counters.flatMap(({ node, causes }) =>
    causes.map((cause) => {
      const { fact } = causeWords(named(node), cause);
      return `${fact} from ${timeText(cause.sinceMs)} to ${timeText(cause.untilMs)}.`;
    }),
  );
  return [...risen, noCauseText(counters.filter(({ causes }) => causes.length === 0))];
}

/** A cause says where to look better than the general advice does. */
function nextStepLines({ finding, condition }: Fault): string[] {
  if (causeWordsOf(finding) !== undefined || finding.traces?.some(({ bridge }) => bridge)) return [adviceText(finding)];
  const cures = (finding.counters ?? []).flatMap(({ node, causes }) =>
    causes.flatMap((cause) => {
      const { cure } = causeWords(node, cause);
      return cure === "" ? [] : `${cause.device ? `${cause.device} of ${node}` : node}: ${cure}`;
    }),
  );
  const isGeneral = finding.hint === undefined && KINDS[finding.kind].cure === undefined;
  if (condition !== undefined || refusalsOf(finding.counters).length > 0 || (isGeneral && cures.length > 0))
    return cures;
  return [...cures, adviceText({ ...finding, traces: [], counters: [] })];
}

function otherLinksText({ measured, bad, degraded, silencedLinks }: ClusterHealth): string | false {
  const good = measured - bad.length - degraded.length - silencedLinks.length;
  return (
    good > 0 &&
    `${good} of the cluster's ${pluralize(measured, "measured link")} ${good === 1 ? "has" : "have"} no fault now.`
  );
}

function methodRows({ nodes, faults }: ReportInputs): Rows {
  const states = nodes.flatMap(({ state }) => state?.record ?? []);
  const distinct = (values: number[]): number[] => [...new Set(values)].sort((a, b) => a - b);
  const ports = distinct(states.flatMap(({ probe }) => probe?.port ?? []));
  const mtu = distinct(states.flatMap(({ scanMtu }) => scanMtu ?? [])).at(-1);
  const port =
    ports.length === 0 ? "" : ` to port ${ports.slice(0, 3).join(" or ")}${ports.length > 3 ? " or others" : ""}`;
  const arePortsCalled = states.some(({ portTests }) => portTests !== undefined);
  const areContainersCalled = arePortsCalled && states.some(({ portOffer }) => portOffer?.containerPorts !== undefined);
  return {
    Method: [
      `A monitoring program (IBRL, the "sidecar") on each node sends UDP test packets${port} of other nodes, ` +
        "which reply (STAMP, RFC 8762). This report calls such a pair of nodes a link. By default, each link is tested with one packet per " +
        "second, with 112 bytes of payload. Times come from the nodes' clocks. The addresses shown are the current ones.",
      mtu !== undefined &&
        `Further tests use varying source ports (this report calls each one a flow), IP packets of up to ${bytesText(mtu)}, and TCP handshakes.`,
      arePortsCalled &&
        "Each node also opens TCP connections to a port of the sidecar and to a container on other nodes, at the address that Nomad gives to workloads.",
      faults.some(({ finding }) => finding.counters) &&
        "Counters come from the nodes' Linux kernels. A counter is listed if it rose much faster than usual during the fault.",
      faults.some(({ finding }) => finding.traces?.some(({ failing }) => failing)) &&
        "Hops come from a traceroute that uses the ports of one flow. The target node does not answer traceroute, so even a working flow " +
          "ends at the last router. A * marks a hop that does not answer.",
    ],
    "Not tested": [
      "Large transfers, bandwidth, the nodes' other addresses (such as IPv6), " +
        (areContainersCalled ? "other application ports, " : "application ports, container bridges, ") +
        "overlay networks, DNS, each node's path to a database, and other datacenters.",
    ],
  };
}

function sectionText(title: string, rows: Rows, columns: number): string {
  const lines = Object.entries(rows).flatMap(([heading, texts]) =>
    texts
      .flatMap((text) => (text ? wrapWords(plainText(text), columns - HEADING_COLUMNS) : []))
      .map((line, i) => `  ${i === 0 ? heading : ""}`.padEnd(HEADING_COLUMNS) + line),
  );
  return [title, ...lines].join("\n");
}

/** Some ticket systems garble arrows. */
function plainText(text: string): string {
  return printable(text.trim()).replaceAll("↔", "<->").replaceAll("→", "->");
}

function timeText(ms: number): string {
  return `${formatIsoTime(ms).slice(0, 19).replace("T", " ")} UTC`;
}
