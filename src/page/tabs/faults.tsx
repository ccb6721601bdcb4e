/** Lists the faults as `hypercore cluster faults` does, and shows all that is known of the selected one. */
import type { ComponentChildren } from "preact";
import { useEffect } from "preact/hooks";
import { silenceCommandOf } from "../../beacon/diagnosis/silences/words.js";
import type { Fault, PresentFault } from "../../beacon/diagnosis/summary/faults.js";
import { adviceText, causeWordsOf, linkIssueText, locationText } from "../../beacon/diagnosis/wording.js";
import { conditionWords, listedKindOf, returnsText } from "../../beacon/incidents/wording.js";
import { formatUtcTime } from "../../base/text/time-text.js";
import { type ListedFault, presentIfWorse } from "../../cli/faults/fault-list.js";
import { spreadText } from "../../cli/faults/fault-starts.js";
import { consulAdvice } from "../../cli/faults/outages.js";
import { correctView, ItemLink } from "../address/router.js";
import {
  DAY_POLL_INTERVAL_MS,
  faults,
  incidentsStatus,
  itemOf,
  lastDay,
  selectedFault,
  selection,
  type ServedListing,
} from "../incidents.js";
import { clusterStatus, Outdated } from "../outdated.js";
import { fetchJson, useResource } from "../requests.js";
import { usePages } from "./lists.js";
import { ActionList } from "./nomad.js";
import { MovesLink } from "./placement/tables.js";
import { cluster, incidents } from "../state.js";
import { Sentence } from "../words.js";

const READING_TEXT = "Reading the incidents …";

export function Faults() {
  const { rows, more } = usePages(faults.value);
  return (
    <>
      <Outdated what="the incidents" status={incidentsStatus.value} />
      <ul class="faults">
        {rows.map((fault) => (
          <FaultRow key={fault.id ?? `${fault.kind} ${fault.nodes.join()} ${fault.sinceMs}`} fault={fault} />
        ))}
      </ul>
      {more}
      {incidentsStatus.value.problem === undefined && <p class="none">{retentionText()}</p>}
      {cluster.value?.jobsHidden === undefined && (
        <p>
          <MovesLink />
        </p>
      )}
    </>
  );
}

function retentionText(): string {
  const listing = lastDay.data.value;
  if (listing === undefined) return READING_TEXT;
  const kept = listing.isStored
    ? "Incidents are kept for 30 days."
    : "No sidecar stores incidents, so faults are kept for 24 hours.";
  return faults.value.length === 0 ? `No fault is recorded. ${kept}` : kept;
}

function FaultRow({ fault }: { fault: ListedFault }) {
  const { level, untilMs, text, silence } = fault;
  const { atMs = 0 } = cluster.value ?? {};
  const command = silenceCommand(fault);
  return (
    <li
      class={silence !== null ? "silenced" : untilMs === null && !isEndUnknown(fault) ? `lasts-${level}` : ""}
      aria-current={fault === selectedFault.value}
    >
      <span class="when">{periodText(fault, atMs)}</span>
      <span class="level">{level}</span>
      <div>
        <span class="what">
          <ItemLink item={itemOf(fault)}>{text.replace(/\.$/, "")}</ItemLink>.
        </span>
        <span class="quiet">
          {[worstText(fault), partsText(fault), returnsText(fault, atMs), silence?.text].filter(Boolean).join(" · ")}
        </span>
        {command !== undefined && <Command text={command} />}
      </div>
    </li>
  );
}

/** Shows the selected fault's times, advice, silence and actions in Nomad, or says that it is unknown. */
export function SelectedFaultFacts() {
  const { atMs = 0 } = cluster.value ?? {};
  const [item, fault] = [selection.value, selectedFault.value];
  if (fault === undefined)
    return item?.type === "incident" ? (
      <UnlistedIncident id={item.id} />
    ) : (
      <p class="note">This fault is no longer listed.</p>
    );
  const advice = adviceFor(fault);
  const command = silenceCommand(fault);
  return (
    <DefinitionList
      all={[
        ["Fault", <strong>{fault.text}</strong>],
        ["Size", worstText(fault) || undefined],
        ["Time", periodText(fault, atMs)],
        ["Start", partsText(fault)],
        ["Level", fault.level],
        ["Advice", advice && <Sentence text={advice} />],
        ["Returns", returnsText(fault, atMs)],
        ["Silence", fault.silence?.text],
        ["To silence it", command && <Command text={command} />],
        ["In Nomad", fault.actions.length === 0 ? undefined : <ActionList actions={fault.actions} />],
      ]}
    />
  );
}

/** A message can name an incident that has since become a part of another one, which is then shown instead. */
function UnlistedIncident({ id }: { id: string }) {
  const path = `/incidents?since=0&id=${encodeURIComponent(id)}`;
  const { data, status } = useResource(path, () => fetchJson<ServedListing>(path), DAY_POLL_INTERVAL_MS);
  const partOf = data?.incidents[0]?.partOf;
  useEffect(() => {
    if (partOf !== undefined) correctView({ item: { type: "incident", id: partOf } });
  }, [partOf]);
  const problem = status.problem ?? data?.problem;
  if (problem !== undefined) return <Outdated what="the incident" status={{ problem }} />;
  if (data?.incidents.length !== 0) return <p class="none">{READING_TEXT}</p>;
  return <p class="note">No incident has the ID {id}. Incidents are kept for 30 days.</p>;
}

function adviceFor(listed: ListedFault): string | undefined {
  const { silent = [], ended = [] } = cluster.value?.verdict ?? {};
  const outage = silent.find(({ source, reason }) => source !== "this-host" && listed.kind === `consul-${reason}`);
  if (outage !== undefined) return consulAdvice(outage);
  const fault: Fault | undefined =
    presentFaultOf(listed) ??
    incidents.value.find(({ id }) => id === listed.id) ??
    ended.find((one) => one.sinceMs === listed.sinceMs && isSameFault(one, listed));
  if (fault === undefined) return undefined;
  const { finding, condition } = fault;
  if (condition === undefined || causeWordsOf(finding) !== undefined) return adviceText(finding);
  // A node that has returned need not be started.
  return listed.untilMs === null ? conditionWords(condition, locationText(finding)).cure : undefined;
}

function presentFaultOf(listed: ListedFault): PresentFault | undefined {
  return listed.untilMs === null ? cluster.value?.verdict.faults.find((one) => isSameFault(one, listed)) : undefined;
}

function partsText(listed: ListedFault): string | undefined {
  const [present, state] = [presentFaultOf(listed), cluster.value];
  return present && state && spreadText(present.finding, state.verdict, state.atMs);
}

/** Without Consul, the stored incidents are those of the last read, and can have ended since. */
export function isEndUnknown(listed: ListedFault): boolean {
  const isOld = clusterStatus.value.problem !== undefined || incidentsStatus.value.problem !== undefined;
  return isOld && listed.id !== null && listed.untilMs === null && presentFaultOf(listed) === undefined;
}

function isSameFault(fault: Fault, { kind, scope, nodes }: ListedFault): boolean {
  return listedKindOf(fault) === kind && fault.finding.scope === scope && fault.finding.nodes.join() === nodes.join();
}

/** The spans keep a line from breaking after the hyphens of a flag. */
function Command({ text }: { text: string }) {
  return (
    <code class="command">
      {text.split(/(--\w+)/).map((part, i) => (i % 2 === 0 ? part : <span key={i}>{part}</span>))}
    </code>
  );
}

/** A fault that lasts and has no incident yet has only its present figures. */
function worstText({ worst, id, untilMs }: ListedFault): string {
  const incident = incidents.value.find((one) => one.id === id);
  const present = cluster.value && presentIfWorse(incident, cluster.value.verdict);
  if (present !== undefined) return `Now: ${linkIssueText(present)}`;
  return worst && `${id === null && untilMs === null ? "Now" : "Measured"}: ${worst}`;
}

/** The end has its date only if that differs from the date of the beginning. */
function periodText(fault: ListedFault, atMs: number): string {
  const { sinceMs, untilMs, approximate } = fault;
  const about = approximate ? "about " : "";
  const since = sinceMs === null ? "unknown" : formatUtcTime(sinceMs, atMs);
  if (isEndUnknown(fault)) return `${about}${since} UTC, end unknown`;
  if (untilMs === null) return sinceMs === null ? "unknown to now" : `${about}${since} UTC to now`;
  const [day, endDay] = [sinceMs ?? untilMs, untilMs].map((ms) => new Date(ms).toISOString().slice(0, 10));
  const hasOtherDate = day !== endDay && since.startsWith(day ?? "");
  return `${about}${since} to ${hasOtherDate ? `${endDay} ` : ""}${formatUtcTime(untilMs, untilMs)} UTC`;
}

/** Returns undefined if the fault is over or silenced, or is an outage of Consul. */
function silenceCommand(fault: ListedFault): string | undefined {
  const present = fault.silence === null ? presentFaultOf(fault) : undefined;
  return present && silenceCommandOf(present.finding);
}

/** Leaves out the entries without a value. */
export function DefinitionList({ all }: { all: readonly (readonly [string, ComponentChildren])[] }) {
  return (
    <dl>
      {all.map(([name, value]) =>
        value === undefined ? null : (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ),
      )}
    </dl>
  );
}
