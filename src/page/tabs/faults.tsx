/** Lists the faults as `hypercore cluster faults` does, and shows all that is known of the selected one. */
import { signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { silenceCommandOf } from "../../beacon/diagnosis/silences/words.js";
import { returnsText } from "../../beacon/incidents/wording.js";
import { formatUtcTime } from "../../base/text/time-text.js";
import type { ListedFault } from "../../cli/faults/fault-list.js";
import { addressOf, faults, lastDay, lastMonth, select, selectedFault, selection } from "../incidents.js";
import { ActionList } from "./nomad.js";
import { cluster } from "../state.js";

const ROWS_PER_PAGE = 50;
const maxRows = signal(ROWS_PER_PAGE);

export function Faults() {
  const { isStored = false, problem } = lastDay.value ?? {};
  const more = faults.value.length - maxRows.value;
  return (
    <>
      <ul class="faults">
        {faults.value.slice(0, maxRows.value).map((fault) => (
          <FaultRow key={fault.id ?? `${fault.kind} ${fault.nodes.join()} ${fault.sinceMs}`} fault={fault} />
        ))}
      </ul>
      {more > 0 && <button onClick={() => (maxRows.value += ROWS_PER_PAGE)}>{more} more</button>}
      <p class="none">
        {faults.value.length === 0 && "No fault is recorded. "}
        {problem !== undefined
          ? `The stored incidents cannot be read: ${problem}`
          : isStored
            ? "Incidents are kept for 30 days."
            : "No sidecar stores incidents, so faults are kept for 24 hours."}
      </p>
    </>
  );
}

function FaultRow({ fault }: { fault: ListedFault }) {
  const { id, level, untilMs, text, worst, silence } = fault;
  const { atMs = 0 } = cluster.value ?? {};
  const command = silenceCommand(fault);
  return (
    <li
      class={silence !== null ? "silenced" : untilMs === null ? `lasts-${level}` : ""}
      aria-current={fault === selectedFault.value}
    >
      <span class="when">{periodText(fault, atMs)}</span>
      <span class="level">{level}</span>
      <div>
        {id === null ? (
          <button onClick={() => select(fault)}>{text}</button>
        ) : (
          <a href={addressOf(id)} onClick={() => select(id)}>
            {text}
          </a>
        )}
        <span class="quiet">{[worst, returnsText(fault, atMs), silence?.text].filter(Boolean).join(" · ")}</span>
        {command !== undefined && <Command text={command} />}
      </div>
    </li>
  );
}

/** Shows the selected fault's times, silence and actions in Nomad, or says that its incident is unknown. */
export function SelectedFaultFacts() {
  const { atMs = 0 } = cluster.value ?? {};
  const fault = selectedFault.value;
  if (fault === undefined)
    return (
      <p class="none">
        {lastMonth.value === undefined
          ? "Reading the incidents …"
          : `No incident has the ID ${selection.value as string}. Incidents are kept for 30 days.`}
      </p>
    );
  const command = silenceCommand(fault);
  return (
    <DefinitionList
      all={[
        ["Time", periodText(fault, atMs)],
        ["Level", fault.level],
        ["Returns", returnsText(fault, atMs)],
        ["Silence", fault.silence?.text],
        ["To silence it", command && <Command text={command} />],
        ["In Nomad", fault.actions.length === 0 ? undefined : <ActionList actions={fault.actions} />],
      ]}
    />
  );
}

/** The spans keep a line from breaking after the hyphens of a flag. */
function Command({ text }: { text: string }) {
  return (
    <code class="command">
      {text.split(/(--\w+)/).map((part, i) => (i % 2 === 0 ? part : <span key={i}>{part}</span>))}
    </code>
  );
}

/** The end has its date only if that differs from the date of the beginning. */
function periodText({ sinceMs, untilMs }: ListedFault, atMs: number): string {
  const since = sinceMs === null ? "unknown" : formatUtcTime(sinceMs, atMs);
  if (untilMs === null) return `${since} to now`;
  const [day, endDay] = [sinceMs ?? untilMs, untilMs].map((ms) => new Date(ms).toISOString().slice(0, 10));
  const hasOtherDate = day !== endDay && since.startsWith(day ?? "");
  return `${since} to ${hasOtherDate ? `${endDay} ` : ""}${formatUtcTime(untilMs, untilMs)} UTC`;
}

/** Returns undefined if the fault is over or silenced, or is an outage of Consul. */
function silenceCommand({ kind, scope, nodes, untilMs, silence }: ListedFault): string | undefined {
  if (cluster.value === undefined || untilMs !== null || silence !== null) return undefined;
  const present = cluster.value.verdict.faults.find(
    ({ finding, condition }) =>
      (finding.kind === kind || condition === kind) && finding.scope === scope && finding.nodes.join() === nodes.join(),
  );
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
