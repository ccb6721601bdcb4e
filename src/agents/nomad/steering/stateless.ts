/**
 * Decides from a job file whether a group looks like a stateless web service. Nomad's servers do not validate a driver's
 * configuration, so a value there can have any type.
 */
import { posix } from "node:path";
import { flag } from "../../../base/fields.js";
import * as json from "../../../base/json/json-fields.js";
import { stringMap } from "../decode.js";
import { isPinnedArtifact, namesVersion } from "./pinned-versions.js";
import { staticPortsOf } from "./placement-rules.js";
import { hasDataDirectory, hasDataMount } from "./task-files.js";

/** A reason to doubt that a group tolerates a move. The signs of data come first, because a group gets only its first. */
export type Doubt = (typeof DOUBTS)[number];
const DOUBTS = [
  "stateful-server",
  "data-store",
  "data-directory",
  "writable-mount",
  "alloc-index",
  "large-disk",
  "long-kill-timeout",
  "static-port",
  "no-check",
  "no-web-check",
  "unpinned-image",
  "unpinned-artifact",
] as const;

const DEFAULT_DISK_MB = 300;
const MAX_KILL_TIMEOUT_NS = 60e9;
/** Matches the allocation's directory as Nomad, a shell or a template writes it, unless a log, a socket or `tmp` follows. */
const ALLOCATION_DIRECTORY = /(?:NOMAD_ALLOC_DIR|\balloc(?=\/))(?!\W{0,8}(?:\/(?:logs|tmp)\b|\/[\w./-]*\.sock\b))/;
/** Matches the file of an embedded database in any directory, but not a host such as `//primary.db`. */
const DATABASE_FILE = /\.sqlite3?\b|\bsqlite3?:|(?<!\/)\/[\w-]+\.db(?![\w.-])/;

/** The words by which the images and programs of databases, queues and caches are known. */
const STORES = new Set(
  `activemq aerospike arangodb artemis beanstalkd cassandra clickhouse cockroach cockroachdb couchbase couchdb dgraph
  dragonfly dragonflydb elasticsearch emqx etcd eventstore foundationdb hazelcast influxd influxdb kafka keydb loki mariadb
  mariadbd meilisearch memcached milvus minio mongo mongod mongodb mosquitto mssql mysql mysqld nats neo4j nsqd opensearch
  patroni percona pgvector postgis postgres postgresql prometheus pulsar qdrant questdb rabbitmq redis redpanda rethinkdb
  rqlite rqlited scylla seaweedfs solr spilo sqlservr surrealdb tidb tikv timescaledb typesense valkey varnish varnishd
  victoriametrics weaviate yugabyte zkserver zookeeper`.split(/\s+/),
);
/** With one of these words, the name is that of a tool for such a store, as in `redis_exporter`. */
const TOOLS = new Set(["admin", "benchmark", "cli", "client", "commander", "exporter", "express", "proxy", "ui"]);
/** Matches the first word of each command in a shell script, also after `exec` or `sh -c`. */
const PROGRAM = /(?:^|[\n;&|]|\bexec |\s-[a-z]{0,4}c )[ \t"']*(?:\w+=[^\s;&|]* )*(?!exec )([^\s;&|"']+)/g;
const VAULT_SERVER = /(?:^|\bvault |entrypoint\.sh )server(?!\S)/;
/** Matches the flags of a server, and its setting in HCL or JSON. */
const CONSUL_SERVER = /(?<!\S)--?(?:server|dev|bootstrap-expect)(?![\w-]|=false)|\bserver"?\s*[:=]\s*true/;

const checkTypes = json.at(
  "Services",
  json.arrayOrEmpty(json.property("Checks", json.arrayOrEmpty(json.property("Type", json.stringOrEmpty)))),
);
const template = json.object({
  text: json.at("EmbeddedTmpl", json.stringOrEmpty),
  destination: json.at("DestPath", json.stringOrEmpty),
});
const artifact = json.object({
  source: json.at("GetterSource", json.stringOrEmpty),
  options: json.at("GetterOptions", stringMap),
  destination: json.at("RelativeDest", json.withDefault(json.string, "local/")),
});
const task = json.object({
  checkTypes,
  kind: json.at("Kind", json.stringOrEmpty),
  config: json.at("Config", json.withDefault(json.anyObject, {})),
  env: json.at("Env", stringMap),
  templates: json.at("Templates", json.arrayOrEmpty(template)),
  artifacts: json.at("Artifacts", json.arrayOrEmpty(artifact)),
  hook: json.at("Lifecycle.Hook", json.stringOrEmpty),
  isSidecar: json.at("Lifecycle.Sidecar", flag),
  killTimeoutNs: json.at("KillTimeout", json.withDefault(json.number, 0)),
});
const taskGroup = json.object({
  checkTypes,
  tasks: json.at("Tasks", json.arrayOrEmpty(task)),
  diskMb: json.at("EphemeralDisk.SizeMB", json.withDefault(json.number, DEFAULT_DISK_MB)),
});

type Task = ReturnType<typeof task.read>;

/** Returns undefined if the group looks like a stateless web service. It needs the text of the group's templates. */
export function doubtAbout(document: json.JsonObject, job: json.JsonObject): Doubt | undefined {
  const group = taskGroup.read(document);
  // Nomad adds Connect's proxies and gateways itself, but a native task is the job's own.
  const tasks = group.tasks.filter(({ kind }) => !/^connect-(?!native)/.test(kind));
  const types = [group, ...tasks].flatMap((level) => level.checkTypes.flat());
  const text = JSON.stringify([document, job["Meta"]]);
  // A task that only prepares or cleans up often uses a database's image for its client.
  const lasting = tasks.filter(({ hook, isSidecar }) => isSidecar || (hook !== "prestart" && hook !== "poststop"));
  const holds: Record<Doubt, boolean> = {
    "stateful-server": lasting.some(runsStatefulServer),
    "data-store": lasting.some(runsStore),
    "data-directory": ALLOCATION_DIRECTORY.test(text) || DATABASE_FILE.test(text) || lasting.some(hasDataDirectory),
    "writable-mount": lasting.some(hasDataMount),
    "alloc-index": text.includes("NOMAD_ALLOC_INDEX"),
    "large-disk": group.diskMb > DEFAULT_DISK_MB,
    "long-kill-timeout": tasks.some(({ killTimeoutNs }) => killTimeoutNs > MAX_KILL_TIMEOUT_NS),
    "static-port": staticPortsOf(document).length > 0,
    "no-check": types.length === 0,
    "no-web-check": !types.some((type) => /^(http|grpc)$/i.test(type)),
    "unpinned-image": tasks.map(imageOf).some((image) => image?.tag !== undefined && !namesVersion(image.tag)),
    "unpinned-artifact": !tasks.every(({ artifacts }) => artifacts.every(isPinnedArtifact)),
  };
  return DOUBTS.find((doubt) => holds[doubt]);
}

function runsStore(one: Task): boolean {
  return [imageOf(one)?.repository ?? "", ...programsOf(one)].some(namesStore);
}

/** The image and the program of Vault or Consul also run as an agent or a client beside a service, and keep nothing then. */
function runsStatefulServer(one: Task): boolean {
  const image = posix.basename(imageOf(one)?.repository ?? "").replace(/-enterprise$/, "");
  const runs = (name: string) => image === name || programsOf(one).includes(name);
  const script = scriptsOf(one).join("\n");
  // Without a command, both images start a server.
  const isDefault = script.trim() === "";
  if (runs("vault") && (isDefault || VAULT_SERVER.test(script))) return true;
  const settings = [script, ...one.env.values(), ...one.templates.map(({ text }) => text)];
  if (runs("consul") && (isDefault || settings.some((text) => CONSUL_SERVER.test(text)))) return true;
  return runs("alertmanager");
}

/** Returns the task's command line, and the templates that are scripts. */
function scriptsOf({ config, templates }: Task): string[] {
  const commandLine = (keys: readonly string[]) =>
    keys
      .flatMap((key) => config[key])
      .filter((word) => typeof word === "string")
      .join(" ");
  return [
    commandLine(["entrypoint", "command", "args"]),
    commandLine(["command"]),
    ...templates.map(({ text }) => text).filter((text) => text.trimStart().startsWith("#!")),
  ];
}

function programsOf(one: Task): string[] {
  const paths = scriptsOf(one).flatMap((script) => [...script.matchAll(PROGRAM)].map(([, path = ""]) => path));
  return paths.filter((path) => !path.includes("=")).map((path) => posix.basename(path));
}

/** A word can end in a version, as in `postgres16`. */
function namesStore(name: string): boolean {
  const words = name.toLowerCase().split(/\d{0,3}(?:[^a-z\d]+|$)/);
  return words.some((word) => STORES.has(word)) && !words.some((word) => TOOLS.has(word));
}

/** The repository is without its registry. The tag is undefined if a digest or a variable decides on the version. */
function imageOf({ config: { image } }: Task) {
  if (typeof image !== "string") return undefined;
  const [reference = "", digest] = image.replace(/\$\{[^{}]*\}/g, "$").split("@");
  const path = reference.split("/");
  const [name = "", tag = name.includes("$") ? undefined : "latest"] = (path.pop() ?? "").split(":");
  const repository = [...path.filter((part) => !/[.:]/.test(part)), name].join("/");
  return { repository, tag: digest === undefined ? tag : undefined };
}
