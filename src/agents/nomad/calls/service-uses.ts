/** Decodes which services a job registers, and which services its templates look up. */
import * as json from "../../../base/json/json-fields.js";
import { flag } from "../../../base/fields.js";
import { matchesWildcard } from "../../../base/text/wildcard.js";
import { SERVICE_NAME } from "../../../beacon/records/consul-documents.js";
import { stringMap, taskGroups } from "../decode.js";
import { ANY, type Lookup, lookupsIn } from "./template-lookups.js";

/** What the templates of a group do, for as long as its allocations run. */
export interface TemplateUse {
  /** The lookups whose changing result restarts a task. */
  restarting: readonly Lookup[];
  /** True if a change restarts a task whose template comes from a file, which the job does not show. */
  restartsOnFile: boolean;
  /** True if a template looks up every service, whatever its `change_mode`. */
  listsAllServices: boolean;
  /** True if such a template might watch the sidecars' service. */
  watchesBeacons: boolean;
}

export interface GroupService {
  name: string;
  provider: Lookup["provider"];
  tags: readonly string[];
  hasPort: boolean;
  hasCheck: boolean;
  /** True if another program may change the tags. */
  hasTagOverride: boolean;
  /** The task that declares the service. Absent if the group does. */
  task?: string;
  /** The time for which Nomad waits between deregistering the service and stopping the first task behind it. */
  shutdownDelayMs: number;
}

const provider = json.field((value): Lookup["provider"] => (value === "nomad" ? "nomad" : "consul"));
const name = json.at("Name", json.stringOrEmpty);
const meta = json.at("Meta", stringMap);
const serviceFields = {
  name,
  provider: json.at("Provider", provider),
  tags: json.at("Tags", json.arrayOrEmpty(json.string)),
  hasPort: json.at("PortLabel", json.field(Boolean)),
  hasCheck: json.at(
    "Checks",
    json.mapped(json.arrayOrEmpty(json.anyObject), (checks) => checks.length > 0),
  ),
  hasTagOverride: json.at("EnableTagOverride", flag),
};
const levelFields = {
  name,
  meta,
  services: json.at("Services", json.arrayOrEmpty(json.object(serviceFields))),
  delayNs: json.at("ShutdownDelay", json.withDefault(json.number, 0)),
};
/** These signals end most programs, and Nomad then restarts the task. Only the job's owner knows what others do. */
const ENDING_SIGNAL = /^SIG(INT|TERM|QUIT|KILL)$/i;
const change = json.object({
  mode: json.at("ChangeMode", json.stringOrEmpty),
  signal: json.at("ChangeSignal", json.stringOrEmpty),
});
const template = json.object({
  text: json.at("EmbeddedTmpl", json.stringOrEmpty),
  isFile: json.at("SourcePath", json.field(Boolean)),
  left: json.at("LeftDelim", json.textOrAbsent),
  right: json.at("RightDelim", json.textOrAbsent),
  restarts: json.at(
    "",
    json.mapped(change, ({ mode, signal }) => mode === "restart" || (mode === "signal" && ENDING_SIGNAL.test(signal))),
  ),
  isRenderedOnce: json.at("Once", flag),
});
const taskFields = {
  ...levelFields,
  hook: json.at("Lifecycle.Hook", json.stringOrEmpty),
  isSidecar: json.at("Lifecycle.Sidecar", flag),
  env: json.at("Env", stringMap),
  isLeader: json.at("Leader", flag),
  templates: json.at("Templates", json.arrayOrEmpty(template)),
};
const taskGroup = json.object({ ...levelFields, tasks: json.at("Tasks", json.arrayOrEmpty(json.object(taskFields))) });
const job = json.object({ name, groups: json.at("TaskGroups", json.arrayOrEmpty(taskGroup)) });
const jobIdentity = json.object({
  name,
  meta,
  id: json.at("ID", json.stringOrEmpty),
  namespace: json.at("Namespace", json.stringOrEmpty),
});

type Identity = ReturnType<typeof jobIdentity.read>;
type Group = ReturnType<typeof taskGroup.read>;

const VARIABLE = /\$\{([^{}]*)\}/g;

/**
 * Nomad stops an allocation in this order: it deregisters the group's services, and waits for the group's delay. For each
 * task, it then deregisters the task's services, waits for the task's delay, and stops the task.
 */
export function servicesOfGroup(document: json.JsonObject, groupDocument: json.JsonObject): GroupService[] {
  const group = taskGroup.read(groupDocument);
  const identity = jobIdentity.read(document);
  const leader = group.tasks.find(({ isLeader }) => isLeader);
  const firstStopped = leader ? [leader] : group.tasks.filter(({ hook }) => hook === "");
  const taskDelayNs = firstStopped.length === 0 ? 0 : Math.min(...firstStopped.map(({ delayNs }) => delayNs));
  return [
    ...group.services.map((service) => ({
      shutdownDelayMs: (group.delayNs + taskDelayNs) / 1e6,
      ...service,
      name: interpolate(service.name, variablesOf(identity, group)),
    })),
    ...group.tasks.flatMap((task) =>
      task.services.map((service) => ({
        task: task.name,
        shutdownDelayMs: task.delayNs / 1e6,
        ...service,
        name: interpolate(service.name, variablesOf(identity, group, task)),
      })),
    ),
  ];
}

/** Returns the variables that have the same value in all allocations. A lower level's `meta` wins. */
function variablesOf(identity: Identity, group: Group, task?: Group["tasks"][number]): ReadonlyMap<string, string> {
  const values = new Map([
    ["NOMAD_JOB_ID", identity.id],
    ["NOMAD_JOB_NAME", identity.name],
    ["NOMAD_NAMESPACE", identity.namespace],
    ["NOMAD_GROUP_NAME", group.name],
  ]);
  if (task !== undefined) values.set("NOMAD_TASK_NAME", task.name);
  for (const [key, value] of [...identity.meta, ...group.meta, ...(task?.meta ?? [])]) {
    const variable = `NOMAD_META_${key.replace(/[^\w.]/g, "_")}`;
    values.set(variable, value).set(variable.toUpperCase(), value);
  }
  const env = [...(task?.env ?? [])].map(([key, value]) => [key, interpolate(value, values)] as const);
  return new Map([...env, ...values]);
}

function interpolate(text: string, variables: ReadonlyMap<string, string>): string {
  return text.replace(VARIABLE, (whole, variable: string) => variables.get(variable) ?? whole);
}

/** A main task that ends while another task, which might be its proxy, still takes requests. */
export interface EarlyEnd {
  task: string;
  proxy: string;
  /** The delay with which both would end together. Undefined if Nomad stops the proxy only after the task has ended. */
  neededDelayS: number | undefined;
}

/** Nomad stops the leader task first, then the other tasks side by side, and the sidecars last. */
export function earlyEnds(document: json.JsonObject, groupName: string): EarlyEnd[] {
  const tasks = job.read(document).groups.find((one) => one.name === groupName)?.tasks ?? [];
  const proxies = tasks.filter(({ services, isLeader }) => services.length > 0 && !isLeader);
  return proxies.flatMap((proxy) =>
    tasks.flatMap((task): EarlyEnd[] => {
      if (task === proxy || task.hook !== "") return [];
      const names = { task: task.name, proxy: proxy.name };
      if (task.isLeader || proxy.isSidecar) return [{ ...names, neededDelayS: undefined }];
      return task.delayNs < proxy.delayNs ? [{ ...names, neededDelayS: proxy.delayNs / 1e9 }] : [];
    }),
  );
}

/** It needs the text of the group's templates. */
export function templateUseOf(document: json.JsonObject, groupDocument: json.JsonObject): TemplateUse {
  const group = taskGroup.read(groupDocument);
  const templates = group.tasks
    .filter(({ hook, isSidecar }) => isSidecar || (hook !== "prestart" && hook !== "poststop"))
    .flatMap((task) => {
      const variables = variablesOf(jobIdentity.read(document), group, task);
      const env = (variable: string) => variables.get(variable)?.replace(VARIABLE, ANY);
      return task.templates.flatMap((one) => (one.isRenderedOnce ? [] : { ...one, lookups: lookupsIn(one, env) }));
    });
  const isForBeacons = (one: Lookup) => one.isForAll && one.provider === "consul" && one.tag === "";
  return {
    restarting: templates.flatMap(({ restarts, lookups }) => (restarts ? lookups : [])),
    restartsOnFile: templates.some(({ restarts, isFile }) => restarts && isFile),
    listsAllServices: templates.some(({ lookups }) => lookups.some(({ isForAll }) => isForAll)),
    // A template that names the service does so to skip it.
    watchesBeacons: templates.some(({ text, lookups }) => lookups.some(isForBeacons) && !text.includes(SERVICE_NAME)),
  };
}

/** Returns the job without the text of its templates, which can be most of its size. One without templates is not copied. */
export function withoutTemplates(document: json.JsonObject): json.JsonObject {
  const tasksOf = json.property("Tasks", json.arrayOrEmpty(json.anyObject)).read;
  const groups = taskGroups.read(document);
  if (!groups.flatMap(tasksOf).some(({ Templates }) => Templates)) return document;
  const TaskGroups = groups.map((group) => ({
    ...group,
    Tasks: tasksOf(group).map((task) => ({ ...task, Templates: null })),
  }));
  return { ...document, TaskGroups };
}

/** Returns true if nothing in the job tells which service the lookup is for. */
export function isUnknown(lookup: Lookup): boolean {
  return lookup.name === ANY && !lookup.isForAll;
}

/** A lookup in a named datacenter counts too, because the job does not say in which Consul datacenter it runs. */
export function canReturn(lookup: Lookup, service: GroupService): boolean {
  if (lookup.provider !== service.provider || !mayEqual(lookup.name, service.name)) return false;
  return lookup.tag === "" || service.hasTagOverride || service.tags.some((tag) => mayEqual(lookup.tag, tag));
}

/** Compares a pattern with a text that can still have Nomad's variables. Case is ignored, as in Consul. */
function mayEqual(pattern: string, declared: string): boolean {
  const [a, b] = [pattern.toLowerCase(), declared.replace(VARIABLE, ANY).toLowerCase()];
  if (!a.includes(ANY) || !b.includes(ANY)) return matchesWildcard(a, b) || matchesWildcard(b, a);
  // Two patterns have a text in common if their beginnings agree, and their ends do.
  const startsLike = (one: string, other: string) => one.startsWith(other.slice(0, other.indexOf(ANY)));
  const endsLike = (one: string, other: string) => one.endsWith(other.slice(other.lastIndexOf(ANY) + 1));
  return (startsLike(a, b) || startsLike(b, a)) && (endsLike(a, b) || endsLike(b, a));
}
