/** Computes the status and output of "Network", the Consul check that shows this node's network diagnosis. */
import { countersSubject, mergeCounters } from "../../beacon/diagnosis/causes/counters.js";
import { causesText, slowPortText } from "../../beacon/diagnosis/causes/words.js";
import { isBoundaryOrClusterFinding } from "../../beacon/diagnosis/own-host.js";
import type { LinkIssue } from "../../beacon/diagnosis/link-issue.js";
import { silenceText } from "../../beacon/diagnosis/silences/words.js";
import {
  adviceText,
  causeWordsOf,
  busyNodeOf,
  findingText,
  linkIssueText,
  linkNameText,
  STALLED_NODE_NOTE,
} from "../../beacon/diagnosis/wording.js";
import { percentText, timeText } from "../../base/text/figure-text.js";
import type { NetworkState } from "../../beacon/records/consul-documents.js";
import type { Beacon } from "../../beacon/records/record.js";
import type { TtlUpdate } from "../../agents/consul/api.js";
import type { OwnNetworkDiagnosis } from "../view/own-diagnosis.js";

export interface NetworkCheck extends TtlUpdate {
  state: NetworkState | undefined;
  /** The subject identifies the finding without its figures and times, so that two outputs can be compared. */
  subject: string;
  /** Absent unless the output shows the node's latency and loss. */
  figures?: { latencyUs: number; lossRatio: number };
}

const MAX_LINKS_SHOWN = 4;

/**
 * Returns the check to register. If `shown`, the check that Consul has, is still accurate, it is returned instead to
 * save a Raft write.
 */
export function networkCheck(
  network: OwnNetworkDiagnosis | undefined,
  beacon: Beacon,
  shown?: NetworkCheck,
): NetworkCheck {
  const check = withSlowPorts(withClosedPorts(buildCheck(network, beacon), network), network);
  return shown?.subject === check.subject && !hasLatencyOrLossChanged(shown.figures, check.figures) ? shown : check;
}

/** Even a bad finding only degrades the node, because routes leave out a node with a warning or the tag `network-bad`. */
function withClosedPorts(check: NetworkCheck, network: OwnNetworkDiagnosis | undefined): NetworkCheck {
  const finding = network?.findings.find(({ kind }) => kind === "workload-ports");
  if (finding === undefined) return check;
  const note = `${findingText(finding)} ${adviceText(finding)}`;
  const state = check.state === "bad" ? "bad" : "degraded";
  const output = state === "bad" ? `${check.output} ${note}` : `${note} ${check.output}`;
  return { ...check, state, subject: `${check.subject} ${note}`, output };
}

function withSlowPorts(check: NetworkCheck, network: OwnNetworkDiagnosis | undefined): NetworkCheck {
  const note = network?.slowPorts?.map((port) => slowPortText(network.node, port)).join(" ");
  return note ? { ...check, subject: `${check.subject} ${note}`, output: `${check.output} ${note}` } : check;
}

function buildCheck(network: OwnNetworkDiagnosis | undefined, { latency, lossRatio }: Beacon): NetworkCheck {
  if (network?.state === undefined)
    return { status: "passing", state: undefined, subject: "", output: "No link of this node is measured yet." };
  const { node, state, findings, troubles, silenced, silencedIssues, atMs } = network;
  const at = `${new Date(atMs).toISOString().slice(0, 16).replace("T", " ")} UTC`;
  const finding =
    findings.find(({ scope, worst }) => scope === "host" && worst) ?? findings.find(isBoundaryOrClusterFinding);
  if (finding?.worst !== undefined) {
    const { kind, scope, worst } = finding;
    const { silence } = silenced.find((one) => one.kind === kind && one.scope === scope) ?? {};
    const note = silence && `An operator has marked this as ${silenceText({ ...silence, reason: "" })}.`;
    return {
      status: state === "bad" && silence?.mode !== "known" ? "warning" : "passing",
      state,
      subject: [
        state,
        scope,
        kind,
        note,
        busyNodeOf(finding) ?? causeWordsOf(finding)?.text,
        countersSubject(finding.counters),
      ].join(),
      output: [findingText(finding), `Worst link at ${at}: ${linkText(worst)}.`, note ?? adviceText(finding)].join(" "),
    };
  }
  const bad = troubles.filter(({ level }) => level === "bad");
  if (bad.length > 0) {
    const peers = bad.map(({ from, to, kind }) => `${from.name === node ? to.name : from.name} ${kind}`);
    const more = bad.length > MAX_LINKS_SHOWN ? [`and ${bad.length - MAX_LINKS_SHOWN} more`] : [];
    const list = [...bad.slice(0, MAX_LINKS_SHOWN).map(linkText), ...more].join("; ");
    const counters = mergeCounters(
      [],
      findings.flatMap((one) => one.counters ?? []),
    ).filter(({ causes }) => causes.length > 0);
    const output =
      `Bad ${bad.length === 1 ? "link" : "links"} at ${at}: ${list}. ${causesText(counters) ?? ""}`.trimEnd();
    return { status: "passing", state, subject: [state, ...peers.sort()].join() + countersSubject(counters), output };
  }
  const busy = findings.find(({ kind }) => kind === "no-sockets" || kind === "too-busy");
  const words = busy && causeWordsOf(busy);
  if (words !== undefined)
    return { status: "passing", state, subject: words.text, output: `${words.text} ${words.proof} ${words.cure}` };
  // A bad link that is only silenced has been listed above, so any that remains is accepted.
  const accepted = silenced.find(({ silence }) => silence.mode === "accepted");
  if (accepted !== undefined || silencedIssues.some(({ level }) => level === "bad")) {
    const fault = accepted === undefined ? "A link has a fault." : findingText(accepted);
    const output = `${fault} An operator has accepted this. No other link is bad.`;
    return { status: "passing", state, subject: [state, output].join(), output };
  }
  const passing = { status: "passing", state, subject: state } as const;
  // A node whose links are good has no latency only after a long stall (probe/links/stall-monitor.ts).
  if (latency === undefined) return { ...passing, output: `No link is bad. ${STALLED_NODE_NOTE}` };
  if (latency.source !== "measured" || lossRatio === undefined) return { ...passing, output: "No link is bad." };
  const output = `No link is bad. Latency ${timeText(latency.us)}, packet loss ${percentText(lossRatio)}.`;
  return { ...passing, output, figures: { latencyUs: latency.us, lossRatio } };
}

function linkText(trouble: LinkIssue): string {
  return `${linkNameText(trouble)}, ${linkIssueText(trouble)}`;
}

/**
 * Applies a deadband to latency and loss. A drop of the loss to zero always counts as a change. So does a drop of the
 * latency to a fifth, as when the peers get kernel timestamps. Neither can flap, because a rise must leave the deadband.
 */
function hasLatencyOrLossChanged(before: NetworkCheck["figures"], now: NetworkCheck["figures"]): boolean {
  if (before === undefined || now === undefined) return before !== now;
  return (
    Math.abs(now.latencyUs - before.latencyUs) > Math.max(500, before.latencyUs * 0.2) ||
    now.latencyUs < before.latencyUs / 5 ||
    Math.abs(now.lossRatio - before.lossRatio) > Math.max(0.005, before.lossRatio * 0.25) ||
    (now.lossRatio === 0 && before.lossRatio > 0)
  );
}
