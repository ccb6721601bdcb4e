/** Shows what the placement leader does in Nomad: the nodes that it holds, its refusals, and its actions besides moves. */
import type { IncidentAction } from "../../beacon/incidents/incident.js";
import { formatDatedUtcTime } from "../../base/text/time-text.js";
import { actionText, leaderClause, nomadStatusLines } from "../../cli/faults/nomad-status.js";
import type { NomadStatus } from "../../features/steering/eligibility/nomad-status-fields.js";
import { Outdated } from "../outdated.js";
import { fetchJson, Resource } from "../requests.js";
import { cluster } from "../state.js";
import { Sentence } from "../words.js";
import { usePages } from "./lists.js";

/** The newest action comes first. */
type NomadReport = NomadStatus & { actions: readonly IncidentAction[] };

const POLL_INTERVAL_MS = 10_000;
const FIRST_ACTIONS = 5;
const nomad = new Resource<NomadReport | null>(null);

export function followNomad(): void {
  nomad.poll(() => fetchJson("/page/nomad"), POLL_INTERVAL_MS);
}

export function LeaderReport() {
  return (
    <div>
      <Outdated what="the leader's report" status={nomad.status.value} />
      {nomad.data.value && <Report {...nomad.data.value} />}
    </div>
  );
}

function Report(report: NomadReport) {
  const { atMs = 0 } = cluster.value ?? {};
  const { actions } = report;
  const lines = nomadStatusLines(report, atMs);
  const whoLeads = leaderClause(report, "The") ?? "No placement leader is known";
  const idle = `${whoLeads}. Bad nodes stay eligible, because the setting nomad-eligibility is off.`;
  const { rows, more } = usePages(actions, FIRST_ACTIONS);
  return (
    <>
      <h3>Placement leader</h3>
      <ul>
        {(lines.length > 0 ? lines : [idle]).map((line) => (
          <li key={line}>
            <Sentence text={line} />
          </li>
        ))}
      </ul>
      <ActionList actions={rows} />
      {more}
    </>
  );
}

export function ActionList({ actions }: { actions: readonly IncidentAction[] }) {
  const { atMs: nowMs = 0 } = cluster.value ?? {};
  return (
    <ul class="actions">
      {actions.map((action) => (
        <li key={`${action.atMs} ${action.node} ${action.what} ${action.reason}`}>
          {formatDatedUtcTime(action.atMs, nowMs)} UTC, {action.node}: {actionText(action)}.{" "}
          <span class="quiet">{action.reason}</span>
        </li>
      ))}
    </ul>
  );
}

/** Says in a word and in sentences what the leader does with this node. Returns undefined if it does nothing, or if that is not known at present. */
export function nomadStateOf(name: string): { word: string; lines: string[] } | undefined {
  const report = nomad.data.value;
  if (!report || nomad.status.value.problem !== undefined) return undefined;
  const ineligible = report.ineligible.filter(({ node }) => node === name);
  const declined = report.declined.filter(({ node }) => node === name);
  const [held] = ineligible;
  if (held === undefined && declined.length === 0) return undefined;
  return {
    word: held === undefined ? "stays eligible" : held.isDryRun ? "would be ineligible" : "ineligible",
    // The first line names the leader.
    lines: nomadStatusLines({ ...report, ineligible, declined }, cluster.value?.atMs ?? 0).slice(1),
  };
}
