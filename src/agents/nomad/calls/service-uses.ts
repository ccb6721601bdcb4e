/** Decodes which services a job registers, and which services its templates list. */
import * as json from "../../../base/json/json-fields.js";
import { flag } from "../../../base/fields.js";
import { stringMap, taskGroups } from "../decode.js";
import { readMoveKeys } from "../steering/move-keys.js";

interface ServiceName {
  name: string;
  provider: "consul" | "nomad";
}

interface ServiceQuery extends Pick<ServiceName, "provider"> {
  /** Undefined if the query is made for every service of the registry. */
  name: string | undefined;
  /** Empty if the query is for all instances. */
  tag: string;
}

/** A query whose changing result restarts a task of this group. */
export interface RestartingQuery extends ServiceQuery {
  group: string;
}

export interface GroupService extends ServiceName {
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

const provider = json.field((value): ServiceName["provider"] => (value === "nomad" ? "nomad" : "consul"));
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
const template = json.object({
  text: json.at("EmbeddedTmpl", json.stringOrEmpty),
  left: json.at("LeftDelim", json.textOrAbsent),
  right: json.at("RightDelim", json.textOrAbsent),
  restarts: json.at("ChangeMode", json.equals("restart")),
  isRenderedOnce: json.at("Once", flag),
});
const taskFields = {
  ...levelFields,
  hook: json.at("Lifecycle.Hook", json.stringOrEmpty),
  isSidecar: json.at("Lifecycle.Sidecar", flag),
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

type Level = Pick<ReturnType<typeof jobIdentity.read>, "name" | "meta">;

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
      name: interpolate(service.name, identity, group),
    })),
    ...group.tasks.flatMap((task) =>
      task.services.map((service) => ({
        task: task.name,
        shutdownDelayMs: task.delayNs / 1e6,
        ...service,
        name: interpolate(service.name, identity, group, task),
      })),
    ),
  ];
}

/** Fills in the variables that have the same value in all allocations. A lower level's `meta` wins. */
function interpolate(text: string, identity: ReturnType<typeof jobIdentity.read>, group: Level, task?: Level): string {
  if (!text.includes("${")) return text;
  const values = new Map([
    ["JOB_ID", identity.id],
    ["JOB_NAME", identity.name],
    ["NAMESPACE", identity.namespace],
    ["GROUP_NAME", group.name],
    ["TASK_NAME", task?.name],
  ]);
  for (const [key, value] of [...identity.meta, ...group.meta, ...(task?.meta ?? [])]) {
    const variable = `META_${key.replace(/[^\w.]/g, "_")}`;
    values.set(variable, value).set(variable.toUpperCase(), value);
  }
  return text.replace(/\$\{NOMAD_([\w.]+)\}/g, (whole, variable: string) => values.get(variable) ?? whole);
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

/** A function of consul-template with a literal query. `nomadService` can take a count and a hash key first. */
const SERVICE_CALL =
  /(?<![\w.$])(service|connect|nomadService)\s+(?:\d+\s+(?:\([^()]*\)|[^\s()]+)\s+)?["`]([^"`\s]+)["`]/g;

const STRING_LITERAL = /"(?:[^"\\]|\\.)*"|`[^`]*`/g;
/** For each registry, the function that lists all of its services, and those that return the instances of one. */
const REGISTRIES = [
  { provider: "consul", list: "services", lookups: ["service", "connect"] },
  { provider: "nomad", list: "nomadServices", lookups: ["nomadService"] },
] as const;

/** Returns the queries that restart a task of the job, except in the groups that accept this or have no allocations. */
export function restartingQueries(document: json.JsonObject): RestartingQuery[] {
  return taskGroups
    .read(document)
    .filter((group) => group["Count"] !== 0 && !readMoveKeys(document, group).mayRestart)
    .flatMap(queriesOfGroup);
}

/** Returns one of the group's `services` whose changes restart the group's own tasks. */
export function ownServiceThatRestarts(group: json.JsonObject, services: readonly GroupService[]): string | undefined {
  const queries = queriesOfGroup(group);
  return services.find((service) => queries.some((query) => canReturn(query, service)))?.name;
}

/** A template in a file or an artifact is not visible. */
function queriesOfGroup(document: json.JsonObject): RestartingQuery[] {
  const { name: group, tasks } = taskGroup.read(document);
  return tasks
    .filter(({ hook, isSidecar }) => isSidecar || (hook !== "prestart" && hook !== "poststop"))
    .flatMap(({ templates }) => templates.filter(({ restarts, isRenderedOnce }) => restarts && !isRenderedOnce))
    .map(actionsOf)
    .flatMap((actions) => [...literalQueries(actions), ...queriesForAll(actions)])
    .map((query) => ({ group, ...query }));
}

function literalQueries(actions: readonly string[]): ServiceQuery[] {
  return actions
    .flatMap((action) => [...action.matchAll(SERVICE_CALL)])
    .map(([, call, query = ""]) => ({ provider: call === "nomadService" ? "nomad" : "consul", ...parseQuery(query) }));
}

/** In a template that lists a registry's services, a computed name can be that of any of them. */
function queriesForAll(actions: readonly string[]): ServiceQuery[] {
  const code = actions.map((action) => action.replace(SERVICE_CALL, "").replace(STRING_LITERAL, "")).join(" ");
  // A field begins with a dot and a variable with a dollar sign, so neither equals the name of a function.
  const words = new Set(code.match(/[\w.$]+/g));
  return REGISTRIES.filter(({ list, lookups }) => words.has(list) && lookups.some((one) => words.has(one))).map(
    ({ provider }) => ({ provider, name: undefined, tag: "" }),
  );
}

/** A query for a named datacenter counts too, because the job does not say in which Consul datacenter it runs. */
export function canReturn(query: ServiceQuery, service: GroupService): boolean {
  if ((query.name ?? service.name) !== service.name || query.provider !== service.provider) return false;
  return (
    query.tag === "" || service.hasTagOverride || service.tags.some((tag) => tag === query.tag || tag.includes("${"))
  );
}

/** A query has the form `TAG.NAME?PARAMETERS@DATACENTER~NEAR|FILTER`, in which only the name is required. */
function parseQuery(query: string) {
  const tagged = query.replace(/[?@~|].*/, "");
  const dot = tagged.lastIndexOf(".");
  return { name: tagged.slice(dot + 1), tag: dot < 0 ? "" : tagged.slice(0, dot) };
}

/** Returns the text between the template's delimiters, without comments. */
function actionsOf({ text, left = "{{", right = "}}" }: ReturnType<typeof template.read>): string[] {
  return text
    .split(left)
    .slice(1)
    .flatMap((rest) => rest.split(right, 1))
    .filter((action) => !/^-?\s*\/\*/.test(action));
}
