/** Shows what the placement leader does in Nomad: the nodes that it holds, its refusals, and its actions. */
import { signal } from "@preact/signals";
import { useState } from "preact/hooks";
import type { IncidentAction } from "../../beacon/incidents/incident.js";
import { formatUtcTime } from "../../base/text/time-text.js";
import { actionText, nomadStatusLines } from "../../cli/faults/nomad-status.js";
import type { NomadStatus } from "../../features/steering/eligibility/nomad-status-fields.js";
import { cluster, poll } from "../state.js";

/** The newest action comes first. */
type NomadReport = NomadStatus & { actions: readonly IncidentAction[] };

const POLL_INTERVAL_MS = 10_000;
const FIRST_ACTIONS = 5;
const nomad = signal<NomadReport | undefined>(undefined);

export function followNomad(): void {
  poll("/page/nomad", POLL_INTERVAL_MS, nomad, undefined);
}

export function LeaderReport() {
  const { atMs = 0 } = cluster.value ?? {};
  if (nomad.value === undefined) return null;
  const { leader, actions } = nomad.value;
  const lines = nomadStatusLines(nomad.value, atMs);
  const whoLeads = leader === null ? "No placement leader is known" : `${leader} is the placement leader`;
  const idle = `${whoLeads}. Bad nodes stay eligible, because the setting nomad-eligibility is off.`;
  return (
    <>
      <RecentActions title="Recent moves of all jobs" actions={actions.filter(isMove)} />
      <h3>Placement leader</h3>
      <ul>
        {(lines.length > 0 ? lines : [idle]).map((line) => (
          <li key={line}>{line}</li>
        ))}
      </ul>
      <RecentActions title="Other actions" actions={actions.filter((action) => !isMove(action))} />
    </>
  );
}

function isMove({ what }: IncidentAction): boolean {
  return what === "moved" || what === "followed";
}

function actionSentence(action: IncidentAction): string {
  if (!isMove(action) || action.isDryRun) return `${action.node}: ${actionText(action)}.`;
  return `an allocation left ${action.node}${action.what === "followed" ? " to follow the ranks" : ""}.`;
}

function RecentActions({ title, actions }: { title: string; actions: readonly IncidentAction[] }) {
  const [maxRows, setMaxRows] = useState(FIRST_ACTIONS);
  if (actions.length === 0) return null;
  return (
    <>
      <h3>{title}</h3>
      <ActionList actions={actions.slice(0, maxRows)} />
      {actions.length > maxRows && (
        <button onClick={() => setMaxRows(Infinity)}>{actions.length - maxRows} more</button>
      )}
    </>
  );
}

export function ActionList({ actions }: { actions: readonly IncidentAction[] }) {
  const { atMs: nowMs = 0 } = cluster.value ?? {};
  return (
    <ul class="actions">
      {actions.map((action) => (
        <li key={`${action.atMs} ${action.node} ${action.what} ${action.reason}`}>
          {formatUtcTime(action.atMs, nowMs)} UTC, {actionSentence(action)} <span class="quiet">{action.reason}</span>
        </li>
      ))}
    </ul>
  );
}

/** Says in a word and in sentences what the leader does with this node. Returns undefined if it does nothing. */
export function nomadStateOf(name: string): { word: string; lines: string[] } | undefined {
  if (nomad.value === undefined) return undefined;
  const ineligible = nomad.value.ineligible.filter(({ node }) => node === name);
  const declined = nomad.value.declined.filter(({ node }) => node === name);
  const [held] = ineligible;
  if (held === undefined && declined.length === 0) return undefined;
  return {
    word: held === undefined ? "stays eligible" : held.isDryRun ? "would be ineligible" : "ineligible",
    // The first line names the leader.
    lines: nomadStatusLines({ ...nomad.value, ineligible, declined }, cluster.value?.atMs ?? 0).slice(1),
  };
}
