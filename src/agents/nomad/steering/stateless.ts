/**
 * Decides from a job file whether a group looks like a stateless web service. Nomad's servers do not validate a driver's
 * configuration, so a value there can have any type.
 */
import { posix } from "node:path";
import { flag } from "../../../base/fields.js";
import * as json from "../../../base/json/json-fields.js";
import { staticPortsOf } from "./placement-rules.js";

/** A reason to doubt that a group tolerates a move. The signs of data come first, because a group gets only its first. */
export type Doubt = (typeof DOUBTS)[number];
const DOUBTS = [
  "data-store",
  "data-directory",
  "alloc-index",
  "large-disk",
  "long-kill-timeout",
  "static-port",
  "no-check",
  "no-web-check",
  "unpinned-image",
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

const checkTypes = json.at(
  "Services",
  json.arrayOrEmpty(json.property("Checks", json.arrayOrEmpty(json.property("Type", json.stringOrEmpty)))),
);
const task = json.object({
  checkTypes,
  kind: json.at("Kind", json.stringOrEmpty),
  config: json.at("Config", json.withDefault(json.anyObject, {})),
  templates: json.at("Templates", json.arrayOrEmpty(json.property("EmbeddedTmpl", json.stringOrEmpty))),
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
  const holds: Record<Doubt, boolean> = {
    "data-store": tasks.some(runsStore),
    "data-directory": ALLOCATION_DIRECTORY.test(text) || DATABASE_FILE.test(text),
    "alloc-index": text.includes("NOMAD_ALLOC_INDEX"),
    "large-disk": group.diskMb > DEFAULT_DISK_MB,
    "long-kill-timeout": tasks.some(({ killTimeoutNs }) => killTimeoutNs > MAX_KILL_TIMEOUT_NS),
    "static-port": staticPortsOf(document).length > 0,
    "no-check": types.length === 0,
    "no-web-check": !types.some((type) => /^(http|grpc)$/i.test(type)),
    "unpinned-image": tasks.some((one) => imageOf(one)?.tag === "latest"),
  };
  return DOUBTS.find((doubt) => holds[doubt]);
}

/** A task that only prepares or cleans up often uses a database's image for its client. */
function runsStore(one: Task): boolean {
  const { config, templates, hook, isSidecar } = one;
  if (!isSidecar && (hook === "prestart" || hook === "poststop")) return false;
  const commandLine = (keys: readonly string[]) =>
    keys
      .flatMap((key) => config[key])
      .filter((word) => typeof word === "string")
      .join(" ");
  const scripts = [
    commandLine(["entrypoint", "command", "args"]),
    commandLine(["command"]),
    ...templates.filter((text) => text.trimStart().startsWith("#!")),
  ];
  const programs = scripts.flatMap((script) => [...script.matchAll(PROGRAM)].map(([, path = ""]) => path));
  const names = programs.filter((path) => !path.includes("=")).map((path) => posix.basename(path));
  return [imageOf(one)?.repository ?? "", ...names].some(namesStore);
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
