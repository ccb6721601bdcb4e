/** Names the `meta` keys of a job that are misspelt, or that have no effect where they are. It is pure. */
import { stringMap } from "../../../../agents/nomad/decode.js";
import { BANDWIDTH_META_KEY, POLICY_META_KEY } from "../../../../agents/nomad/job-meta.js";
import {
  CROSS_DATACENTERS_META_KEY,
  DRY_RUN,
  FOLLOW_META_KEY,
  LEAVE_BAD_HOSTS_META_KEY,
  LEAVE_DATA_META_KEY,
  MAY_RESTART_META_KEY,
  MIN_HEALTHY_META_KEY,
  REBALANCE_META_KEY,
} from "../../../../agents/nomad/steering/move-keys.js";
import * as json from "../../../../base/json/json-fields.js";
import { nearestName } from "../../../../base/text/nearest-name.js";

type Level = "job" | "group" | "task";

const MODES = [FOLLOW_META_KEY, REBALANCE_META_KEY];
const OPT_INS = [...MODES, LEAVE_BAD_HOSTS_META_KEY, CROSS_DATACENTERS_META_KEY];
const SWITCHES = [...OPT_INS, LEAVE_DATA_META_KEY, MAY_RESTART_META_KEY];
const MOVE_KEYS = [...SWITCHES, MIN_HEALTHY_META_KEY];
const JOB_KEYS = [BANDWIDTH_META_KEY, POLICY_META_KEY, `${POLICY_META_KEY}_sha256`];

const levelFields = { name: json.at("Name", json.stringOrEmpty), meta: json.at("Meta", stringMap) };
const groupFields = { ...levelFields, tasks: json.at("Tasks", json.arrayOrEmpty(json.object(levelFields))) };
const jobLevels = json.object({
  ...levelFields,
  groups: json.at("TaskGroups", json.arrayOrEmpty(json.object(groupFields))),
});

export interface KeyWarning {
  /** A few words for the job's row, such as `unknown key ibrl_rebalanse`. */
  summary: string;
  text: string;
}

export function keyWarnings(document: json.JsonObject, groupName: string): KeyWarning[] {
  const job = jobLevels.read(document);
  const group = job.groups.find(({ name }) => name === groupName);
  if (group === undefined) return [];
  const warningsOf = (meta: typeof job.meta, level: Level, place = `the ${level}'s meta`) =>
    [...meta].flatMap(([key, value]) => {
      const inherited = key === REBALANCE_META_KEY ? job.meta.get(FOLLOW_META_KEY) : undefined;
      const advice = adviceFor(key, value, level, job.meta.get(key) ?? inherited);
      return advice === undefined
        ? []
        : { summary: summaryOf(key, value), text: `The key ${key} in ${place} ${advice}` };
    });
  return [
    ...warningsOf(job.meta, "job"),
    ...warningsOf(group.meta, "group"),
    ...group.tasks.flatMap(({ name, meta }) => warningsOf(meta, "task", `the meta of the task "${name}"`)),
  ];
}

function summaryOf(key: string, value: string): string {
  if (![...MOVE_KEYS, ...JOB_KEYS].includes(key)) return `unknown key ${key}`;
  const isValid =
    !SWITCHES.includes(key) || ["true", "false", ...(MODES.includes(key) ? [DRY_RUN] : [])].includes(value);
  return isValid ? `misplaced ${key}` : `invalid ${key} = "${value}"`;
}

function adviceFor(key: string, value: string, level: Level, valueInJob: string | undefined): string | undefined {
  const belongsIn = (owner: Level) => (level === owner ? undefined : `has no effect. Move it to the ${owner}'s meta.`);
  if (JOB_KEYS.includes(key)) return belongsIn("job");
  if (key === MIN_HEALTHY_META_KEY) return belongsIn("group");
  if (!SWITCHES.includes(key)) return spellingAdvice(key);
  const isMode = (one: string | undefined) => MODES.includes(key) && (one === "true" || one === DRY_RUN);
  if (level === "group" && isMode(value) && valueInJob === DRY_RUN)
    return value === DRY_RUN
      ? undefined
      : `has no effect, because the job's "${DRY_RUN}" applies to all of its groups.`;
  if (level !== "job" && isMode(value) && value === DRY_RUN && !isMode(valueInJob))
    return `has no effect. Set it to "${DRY_RUN}" in the job's meta.`;
  if (level !== "job" && OPT_INS.includes(key) && value === "true" && valueInJob !== "true")
    return 'has no effect. Set it to "true" in the job\'s meta, and to "false" in each group that must not have it.';
  if (level === "task") return belongsIn("group");
  if (value === "true" || value === "false" || isMode(value)) return undefined;
  return `counts as "false". Write exactly ${MODES.includes(key) ? `"true", "${DRY_RUN}"` : '"true"'} or "false".`;
}

/** Returns undefined for a key that is probably meant for another program. */
function spellingAdvice(key: string): string | undefined {
  const hasPrefix = /^ibrl/i.test(key);
  const meant = nearestName(key, hasPrefix ? [...MOVE_KEYS, ...JOB_KEYS] : MOVE_KEYS);
  if (meant !== undefined) return `is unknown. Did you mean ${meant}?`;
  return hasPrefix ? `is unknown. The keys for moves are ${MOVE_KEYS.join(", ")}.` : undefined;
}
