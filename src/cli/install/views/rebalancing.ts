/** Words what --rebalance means for a cluster, in the plan of `hypercore install`. */
import { NEVER_MARKED_SERVICES } from "../../../agents/consul/marks.js";
import { NOMAD_SINCE } from "../../../agents/nomad/admin/versions.js";
import { LOSS_TEXT, matchesEntry, selectJob } from "../../../agents/nomad/steering/selection.js";
import { listText } from "../../../base/text/figure-text.js";
import type { RankedGroup, RankedJob } from "../../../features/steering/explain/ranked-job.js";
import { reasonLabel } from "../../../features/steering/explain/row/reasons.js";
import { placesText } from "../../../features/steering/explain/row/words.js";
import { pluralize } from "../../terminal/format-values.js";
import type { Plan } from "../plan/plan.js";
import { namespacesToRebalance } from "../plan/rights.js";
import { byReason } from "../plan/some-names.js";

/** The service jobs as `cluster explain` would show them after the run. */
export interface RebalancingPreview {
  jobs: readonly RankedJob[];
  warnings: readonly string[];
}

interface NamedGroup extends RankedGroup {
  label: string;
  /** The job's exact name, as --rebalance takes it. */
  entry: string;
}

/** The owner of a selected job cannot see these obstacles in its own file, or would not think of them. */
const TEMPLATE_OBSTACLES = ["restarts-others", "restarts-itself"];

const ON_FAULTY_NODES = {
  on: "Eligibility is on, so selected jobs also leave a node whose network has been faulty for two minutes.",
  "dry-run": "Eligibility is in a dry run, so IBRL only records which selected jobs would leave a faulty node.",
  off: "Eligibility is off, so selected jobs stay on a faulty node. To move them, add --set nomad-eligibility=on.",
};

export function rebalancingLines(
  { selection, parsed }: Plan,
  preview: RebalancingPreview | undefined,
): (string | false)[] {
  if (preview === undefined) return [];
  const unmatched = [...selection.include, ...selection.except].filter(
    (entry) => !preview.jobs.some((job) => matchesEntry(entry, job)),
  );
  const matched = preview.jobs.filter((job) => selectJob(selection, job) === "selected");
  const selected = matched.filter(({ groups }) => groups.some(({ rebalancing }) => rebalancing.mode !== undefined));
  const count = pluralize(selected.length, "job");
  return [
    selection.include.length > 0 && `${count} ${selected.length === 1 ? "is" : "are"} selected. No job is changed.`,
    selection.include.length > 0 && LOSS_TEXT,
    selection.include.length > 0 && ON_FAULTY_NODES[parsed.placement.eligibility],
    ...(selected.length > 0 ? [moveLine(groupsOf(selected))] : []),
    ...obstacleLines(groupsOf(matched)),
    unmatched.length > 0 && `No service job matches ${listText(unmatched)}.`,
    ...preview.warnings,
  ];
}

function groupsOf(jobs: readonly RankedJob[]): NamedGroup[] {
  return jobs.flatMap(({ namespace, jobId, groups }) => {
    const entry = `${namespace}/${jobId}`;
    return groups.map((group) => ({ ...group, entry, label: groups.length > 1 ? `${entry}.${group.name}` : entry }));
  });
}

function moveLine(groups: readonly NamedGroup[]): string {
  const moving = groups.filter(
    ({ rebalancing }) => rebalancing.mode === "true" && rebalancing.uneven && !rebalancing.obstacle,
  );
  const labels = moving.map(({ label, places }) => `${label} (${placesText(places)})`);
  return moving.length === 0 ? "No group would move now." : `These uneven groups would move: ${listText(labels)}.`;
}

/** Leaves out the groups of one, which have nothing to even out. */
function obstacleLines(all: readonly NamedGroup[]): (string | false)[] {
  const groups = all.filter(({ count = 0 }) => count > 1);
  const skipped = groups.flatMap(({ label, rebalancing }) =>
    rebalancing.skipped ? { name: label, reason: reasonLabel(rebalancing.skipped.code) } : [],
  );
  // No name selects a policy's target.
  const example = groups.find(({ rebalancing: { skipped: reason } }) => reason && reason.code !== "policy-target");
  const blocked = groups.flatMap(({ label, rebalancing: { mode, obstacleCode, obstacle } }) =>
    mode && obstacleCode ? { name: label, code: obstacleCode, obstacle } : [],
  );
  const byTemplate = blocked.filter(({ code }) => TEMPLATE_OBSTACLES.includes(code));
  const others = blocked
    .filter((one) => !byTemplate.includes(one))
    .map(({ name, code }) => ({ name, reason: reasonLabel(code) }));
  return [
    ...byReason(skipped).map(([reason, names]) => `Not selected (${reason}): ${names}.`),
    skipped.length > 0 &&
      "A namespace or a wildcard selects only what looks like a stateless web service. " +
        (example
          ? `If a job tolerates a move anyway, add its exact name to --rebalance, such as ${example.entry}. `
          : "") +
        "After the install, `hypercore cluster explain JOB` has the details.",
    ...byReason(others).map(([reason, names]) => `Cannot move (${reason}): ${names}.`),
    ...byTemplate.map(({ name, obstacle }) => `${name} cannot move. ${obstacle}`),
  ];
}

export function rebalancingAccessLines({ survey, choices, selection, hasPlanCapability }: Plan): (string | false)[] {
  const { granted, withheld } = namespacesToRebalance(selection);
  const added = granted.filter((name) => name !== survey.namespace && !choices.followNamespaces.includes(name));
  const place =
    (added.includes("*") ? "all namespaces" : listText(added)) +
    (withheld.length > 0 ? ` except ${listText(withheld)}` : "");
  return [
    survey.nomadHasAcls &&
      added.length > 0 &&
      `For --rebalance, the controllers can stop or restart any allocation in ${place}. ` +
        (hasPlanCapability
          ? "They can plan jobs there, but not submit them."
          : `They can also run or stop any job there, because a plan needs submit-job before Nomad ${NOMAD_SINCE.planJobPermission}.`),
    survey.consulHasAcls &&
      selection.include.length > 0 &&
      `To take an instance out of rotation before its stop, they can write any Consul service in ${survey.datacenter} ` +
        `except ${listText([...NEVER_MARKED_SERVICES])}.`,
  ];
}
