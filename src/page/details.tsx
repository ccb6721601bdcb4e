/** Shows the details of a link or a host. The panel covers the charts but never the matrix. */
import { aboutText, STALLED_NODE_NOTE, linkIssueText, linkNameText } from "../beacon/diagnosis/wording.js";
import { percentText } from "../base/text/figure-text.js";
import { formatUtcTime } from "../base/text/time-text.js";
import { formatDuration, formatMedianAndP95, formatMs, formatUptime } from "../cli/terminal/format-values.js";
import { INVALID_KNOWN_DATE_WARNING } from "../cli/faults/outages.js";
import { presentFaultText } from "../cli/faults/problems.js";
import type { PageLink, PageNode } from "../sidecar/view/live-state.js";
import { CloseButton, ItemLink, view } from "./address/router.js";
import { LinkHistory } from "./charts/link-chart.js";
import { clusterStatus, Outdated } from "./outdated.js";
import { DefinitionList } from "./tabs/faults.js";
import { nomadStateOf } from "./tabs/nomad.js";
import { cluster, linkBetween, nodeNameByIndex, nowMs, issueBetween, silencedIssueBetween } from "./state.js";
import { hostStateText, isOneWay, linkValue, valueText } from "./words.js";

const LINK_STATE_TEXTS: Readonly<Record<PageLink["state"], string>> = {
  agreed: "Both nodes saw the same packets.",
  disputed: "The two nodes contradict each other",
  unconfirmed: "Only one node has measured this link.",
  estimated: "Estimated, not measured.",
  unknown: "Not measured.",
};

const EVIDENCE_TEXTS = {
  equivocation: "Two different records have the same sequence number",
  "id-collision": "Another key has the same key ID",
  "duplicate-process": "Two processes sign with this key",
} as const satisfies Readonly<Record<NonNullable<PageNode["evidence"]>[number]["kind"], string>>;

export function Details() {
  const { item } = view.value;
  if (item?.type !== "node" && item?.type !== "link") return null;
  const names = item.type === "node" ? [item.name] : [item.from, item.to];
  const unknown = names.find((name) => !cluster.value?.nodes.some((node) => node.name === name));
  return (
    <section class="details" aria-labelledby="details">
      <CloseButton />
      <h2 id="details" tabIndex={-1}>
        {names.join(" ↔ ")}
      </h2>
      <Outdated what="the cluster" status={clusterStatus.value} />
      {unknown !== undefined ? (
        <p>The cluster has no node {unknown}. It may have left.</p>
      ) : item.type === "node" ? (
        <HostDetails name={item.name} />
      ) : (
        <LinkDetails from={item.from} to={item.to} />
      )}
    </section>
  );
}

function LinkDetails({ from, to }: { from: string; to: string }) {
  const link = linkBetween(from, to);
  const isBack = link !== undefined && nodeNameByIndex(link.a) !== from;
  const bad = issueBetween(from, to);
  const issue = bad ?? silencedIssueBetween(from, to);
  const sinceMs = issue?.sinceMs;
  const ends = isBack ? [...(link?.ends ?? [])].reverse() : (link?.ends ?? []);
  const end = (i: number): string | undefined => {
    const { sent = 0, received = 0, p50Us } = ends[i] ?? {};
    return sent === 0
      ? "no measurement known"
      : `${received} of ${sent} probes answered in its last 5 minutes${p50Us === undefined ? "" : `, ${formatMs(p50Us / 1_000)}`}`;
  };
  const text = (measure: "latency" | "jitter" | "bandwidth", back: boolean): string =>
    link?.lossRatio === 1 && (measure === "latency" || measure === "jitter")
      ? "no answer"
      : valueText(linkValue(link, measure, back), measure);
  const oneWayLoss = (back: boolean): string => {
    const ratio = back ? link?.bToALossRatio : link?.aToBLossRatio;
    if (link === undefined || ratio === undefined) return "not known yet";
    const isCertain = isOneWay(link, "loss") || issue?.oneWayLossRatio !== undefined;
    return `${percentText(ratio)}${isCertain ? "" : ", from only a few lost probes"}`;
  };
  return (
    <>
      {issue !== undefined && (
        <p class={bad === undefined ? "quiet" : "bad"}>
          {issue.oneWayLossRatio !== undefined && `${linkNameText(issue)}: `}
          {linkIssueText(issue)} at present
          {sinceMs !== undefined && `. Faulty since ${aboutText(issue)}${formatUtcTime(sinceMs, nowMs.value)} UTC`}
          {bad === undefined && ", silenced"}.
        </p>
      )}
      <LinkHistory from={from} to={to} />
      {link === undefined ? (
        <p>These two nodes do not probe each other.</p>
      ) : (
        <DefinitionList
          all={[
            ["Round trip", link.rtt === undefined ? text("latency", isBack) : medianAndP95Text(link.rtt)],
            ["Jitter", text("jitter", isBack)],
            ["Usual round trip", link.usualUs === undefined ? undefined : formatMs(link.usualUs / 1_000)],
            [
              "Timing",
              link.rtt && !link.isExact
                ? "An end lacks kernel timestamps, so the times include the wait for a CPU."
                : undefined,
            ],
            [
              "Loss, round trip",
              `${valueText(link.lossRatio, "loss")}${link.lossRatio ? " since the rate last changed" : ""}`,
            ],
            [`Loss → ${to}`, oneWayLoss(isBack)],
            [`Loss → ${from}`, oneWayLoss(!isBack)],
            [`Bandwidth → ${to}`, text("bandwidth", isBack)],
            [`Bandwidth → ${from}`, text("bandwidth", !isBack)],
            [`Measured by ${from}`, end(0)],
            [`Measured by ${to}`, end(1)],
            ["Age", link.ageMs === undefined ? undefined : formatDuration(link.ageMs)],
            ["Trust", `${LINK_STATE_TEXTS[link.state]}${link.reason === undefined ? "" : `: ${link.reason}`}`],
          ]}
        />
      )}
    </>
  );
}

function medianAndP95Text({ p50Us, p95Us }: { p50Us: number; p95Us: number }): string {
  return formatMedianAndP95({ ms: p50Us / 1_000, p95Ms: p95Us / 1_000 });
}

function HostDetails({ name }: { name: string }) {
  const { nodes = [], links = [], verdict } = cluster.value ?? {};
  const index = nodes.findIndex((one) => one.name === name);
  const node = nodes[index];
  if (node === undefined || verdict === undefined) return null;
  const silences = verdict.faults.filter(({ silence, finding }) => silence && finding.nodes.includes(name));
  const inMs = (us: number | undefined) => us && us / 1_000;
  const last = node.isCurrent || node.latencyUs === undefined ? "" : " (last known)";
  const peers = links.filter(({ a, b }) => a === index || b === index);
  return (
    <>
      <DefinitionList
        all={[
          ["State", hostStateText(node, verdict)[0]],
          ["Warning", node.hasUndatedKey && INVALID_KNOWN_DATE_WARNING],
          ["Silence", silences.length === 0 ? undefined : silences.map(presentFaultText).join(" ")],
          ["Latency", `${node.isEstimated ? "about " : ""}${valueText(inMs(node.latencyUs), "latency")}${last}`],
          ["Jitter", `${valueText(inMs(node.jitterUs), "jitter")}${last}`],
          ["Loss", `${valueText(node.lossRatio, "loss")}${last}`],
          [
            "Host delay",
            node.hostDelay && (
              <>
                {medianAndP95Text(node.hostDelay)}
                <span class="hint">
                  How long a packet that has arrived waits for the sidecar. It grows if the node is short of CPU, and is
                  not a part of the latency.
                </span>
              </>
            ),
          ],
          ["Load", node.isTooBusy && STALLED_NODE_NOTE],
          ["Nomad", nomadStateOf(name)?.lines.join(" ")],
          ["Trust", `${node.trust}${node.detail === undefined ? "" : `: ${node.detail}`}`],
          [
            "Evidence",
            node.evidence?.map(({ kind, seenAtMs }) => (
              <p key={kind}>
                {EVIDENCE_TEXTS[kind]}, kept since {formatUtcTime(seenAtMs, nowMs.value)} UTC.{" "}
                <code>hypercore trust evidence</code> has the records.
              </p>
            )),
          ],
          ["Address", `${node.address}, ${node.datacenter}${node.zone === undefined ? "" : `, zone ${node.zone}`}`],
          ["Public key", node.publicKey === undefined ? undefined : <code>{node.publicKey}</code>],
          ["Signed", node.signedAtMs && `${formatDuration(nowMs.value - node.signedAtMs)} ago`],
          [
            "Reputation",
            node.reputation === undefined
              ? "unknown"
              : `${node.reputation.score.toFixed(2)}, by ${node.reputation.observers} others`,
          ],
          [
            "Uptime",
            node.uptime === undefined
              ? "unknown"
              : `${formatUptime(node.uptime.ratio)}, observed for ${formatDuration(node.uptime.observedMs)}`,
          ],
          ["Capabilities", node.capabilities?.join(", ")],
        ]}
      />
      {peers.length > 0 && <h3>Its links</h3>}
      <ul>
        {peers.map((link) => {
          const other = nodes[link.a === index ? link.b : link.a]?.name ?? "";
          const bad = issueBetween(name, other);
          return (
            <li key={other}>
              <ItemLink item={{ type: "link", from: name, to: other }}>{other}</ItemLink>
              <span class={bad === undefined ? "" : "bad"}>
                {bad === undefined
                  ? link.isUnanswered
                    ? "no answer"
                    : `${valueText(linkValue(link, "latency", false), "latency")}, ${percentText(link.lossRatio ?? 0)} loss`
                  : `${bad.oneWayLossRatio === undefined ? "" : `${linkNameText(bad)}: `}${linkIssueText(bad)}`}
              </span>
            </li>
          );
        })}
      </ul>
    </>
  );
}
