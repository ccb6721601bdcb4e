/** Lists shapes of job files, and what each must do after a failover. Each has a pair, unless it says otherwise. */
import { join } from "node:path";
import type { StayReason } from "../../../src/features/steering/moves/stay-reason.js";
import { projectRoot } from "../../../src/runtime/project-root.js";
import { ANY_CNI_VERSION, taskBlock } from "../zoned-lab.js";

export interface Shape {
  /** The name of the job and of its service. Its ending tells service-caller.py how to call the service. */
  name: string;
  /** The contents of the group `app`. */
  group: string;
  count?: number;
  /** More lines for the group's meta. */
  meta?: string;
  /** The file by which server.py breaks in one allocation before the failover. */
  brokenBy?: string;
  /** True if a second group has a canary that awaits its promotion. */
  isDeploying?: boolean;
  /** True if a second group is tied to a client that is gone before the failover. */
  hasUnplaceableGroup?: boolean;
  /** True if one allocation registers itself with the tag `master` before the failover. */
  hasPrimary?: boolean;
  /** True if the mark of the first allocation that moves is removed after its stop, as by a sync of the node's agent. */
  losesMark?: boolean;
  /** True if no service of the job's name could stay up through a move. */
  hasNoCallers?: boolean;
  /** What some requests must suffer during a move. By default, none may fail. */
  harm?: "retried" | "failed" | undefined;
  /** The leader's reason for each allocation that must not move. It gives none to a group that has opted out. */
  stays?: (StayReason["code"] | "no reason")[];
  /** All warnings and notes of `cluster explain` before the failover, in their order. */
  warnings?: RegExp[];
  notes?: RegExp[];
}

const SERVE = `exec /usr/bin/python3 -IS ${join(projectRoot(), "test/harness/shape-table/server.py")}`;
const SLEEP = ["/bin/sleep", "86400"];
const PORTS = 'network {\nport "http" {}\n}';
const DELAY = 'shutdown_delay = "10s"';
/** With this delay, an allocation is stopped without a mark. */
const FULL_DELAY = 'shutdown_delay = "20s"';
const IN_NOMAD = 'provider = "nomad"';
/** The timeout is long, so that a busy machine fails no check. */
const TIMES = 'interval = "5s"\ntimeout = "30s"';

const LISTED_EARLY = /^Nomad's registry lists a new allocation before it accepts connections/;
const ENDS_EARLY = /^The task "main" stops before .* add shutdown_delay = "[12]0s" to the task "main"/;
const staysBehind = (reason: string) => new RegExp(`^At least one allocation would stay behind.* ${reason}`);
const SERVES_ALONE = staysBehind("No other allocation on a good node serves");

const check = (path: string, more = "") => `check {\ntype = "http"\npath = "/${path}"\n${TIMES}\n${more}\n}`;
const READINESS = check("ready", 'on_update = "ignore"');
const TCP_CHECK = `check {\nname = "alive"\ntype = "tcp"\n${TIMES}\n}`;

const service = (body: string, name = "${NOMAD_JOB_NAME}") => `service {\nname = "${name}"\nport = "http"\n${body}\n}`;
const server = ({ before = "true", more = "", ports = "$NOMAD_PORT_http" } = {}) =>
  taskBlock(["/bin/sh", "-c", `cd $NOMAD_ALLOC_DIR; ${before}; ${SERVE} ${ports}`], {
    cpu: 30,
    memory: 64,
    more,
  });
const web = (services: string, before = "true") => [PORTS, DELAY, services, server({ before })].join("\n");
const named = (name: string, task: string) => task.replace('"main"', `"${name}"`);

/** Neither Debian nor conda-forge has Envoy, so a second server listens in its place. Its service and checks are real. */
function mesh(name: string, checks = ""): Shape {
  const command = `${SERVE} $NOMAD_PORT_connect_proxy_${name.replaceAll("-", "_")}`;
  const proxy = taskBlock(["/bin/sh", "-c", command], { cpu: 30, memory: 64 }).replace('task "main"', "sidecar_task");
  const connected = service(`${checks}\nconnect {\nsidecar_service {}\n${proxy}\n}`, name);
  const network = 'network {\nmode = "bridge"\nport "http" {}\n}';
  return { name, group: [...ANY_CNI_VERSION, network, DELAY, connected, server()].join("\n") };
}

const POSTSTART = 'lifecycle { hook = "poststart" }';
const POSTSTART_SERVER = [
  PORTS,
  'restart {\nmode = "delay"\n}',
  taskBlock(SLEEP),
  named("server", server({ more: [POSTSTART, DELAY, service(check("ready"))].join("\n") })),
].join("\n");

/** A replacement writes the key that its own template reads. */
const RESTARTED_BY_TEMPLATE = server({
  before: "[ $NOMAD_DC = a ] || curl -s --noproxy '*' -X PUT -d new http://127.0.0.1:8500/v1/kv/$NOMAD_ALLOC_ID",
  more: `template {
    data        = "{{ keyOrDefault (env \\"NOMAD_ALLOC_ID\\") \\"old\\" }}"
    destination = "local/config"
    splay       = "1s"
  }`,
});

const LISTS_PEERS = server({
  more: `template {
    data        = "{{ range nomadService \\"peers-nomad\\" }}{{ .Port }} {{ end }}"
    destination = "local/peers"
  }`,
});

/** Returns a job that does not follow, and that restarts whenever the instances of the service change. */
function listing(listed: string, meta = ""): Shape {
  const template = `template {
    data        = "{{ range service \\"${listed}\\" }}{{ .Port }} {{ end }}"
    destination = "local/upstreams"
  }`;
  return {
    name: `before-${listed}`,
    group: taskBlock(SLEEP, { more: template }),
    count: 1,
    meta: `ibrl_follow_ranks = "false"\n${meta}`,
    hasNoCallers: true,
    stays: ["no reason"],
  };
}

/** The task `proxy` declares the service, and passes each request on to the task `main`. */
function behindProxy(inApplication: string): string {
  const proxy = server({
    ports: "$NOMAD_PORT_http $NOMAD_PORT_app",
    more: `${FULL_DELAY}\n${service(check("ready"))}`,
  });
  const application = server({ ports: "$NOMAD_PORT_app", more: inApplication });
  return ['network {\nport "http" {}\nport "app" {}\n}', named("proxy", proxy), application].join("\n");
}

const inReplacement = (command: string) => `[ $NOMAD_DC = a ] || ${command}`;
const CHECKED_IN_NOMAD = service(`${IN_NOMAD}\n${check("ready")}`);
const PLAIN = web(service(check("ready")));
const STANDBYS = "[ $NOMAD_ALLOC_INDEX = 0 ] || touch not-ready";

export const SHAPES: readonly Shape[] = [
  { name: "plain", group: `${PLAIN}\n${named("script", taskBlock(["/bin/true"], { more: POSTSTART }))}` },
  { name: "broken-plain", group: PLAIN, brokenBy: "not-ready" },
  { name: "in-task", group: `${PORTS}\n${server({ more: `${DELAY}\n${service(check("ready"))}` })}` },
  {
    name: "careless",
    group: [PORTS, service(""), taskBlock(SLEEP)].join("\n"),
    hasNoCallers: true,
    stays: ["no-check", "no-check"],
  },
  // A group's delay does not cover a task's service, so only the mark keeps this one's requests from failing.
  {
    name: "undelayed-proxied",
    group: [PORTS, DELAY, server({ more: service(check("ready")) })].join("\n"),
    losesMark: true,
  },
  {
    name: "undelayed-nomad",
    group: [PORTS, DELAY, server({ more: CHECKED_IN_NOMAD })].join("\n"),
    hasNoCallers: true,
    stays: ["no-shutdown-delay", "no-shutdown-delay"],
  },
  { name: "listed", group: PLAIN, hasNoCallers: true, stays: ["restarts-others", "restarts-others"] },
  listing("listed"),
  { name: "tolerated", group: PLAIN },
  listing("tolerated", 'ibrl_may_restart = "true"'),
  {
    name: "replicated",
    group: PLAIN,
    hasPrimary: true,
    stays: ["is-primary"],
    warnings: [staysBehind('has the tag "master"')],
  },
  {
    name: "exclusive",
    group: `disconnect {\nlost_after = "1h"\nreplace = false\n}\n${taskBlock(SLEEP)}`,
    hasNoCallers: true,
    stays: ["must-not-overlap", "must-not-overlap"],
  },
  { name: "half-placed", group: taskBlock(SLEEP), hasNoCallers: true, hasUnplaceableGroup: true },
  { name: "readiness", group: web(service(READINESS)) },
  { name: "broken-readiness", group: web(service(READINESS)), brokenBy: "not-ready", warnings: [SERVES_ALONE] },
  { name: "poststart", group: POSTSTART_SERVER, warnings: [ENDS_EARLY] },
  { name: "broken-poststart", group: POSTSTART_SERVER, brokenBy: "crash", warnings: [ENDS_EARLY] },
  { ...mesh("bare-mesh"), stays: ["no-check", "no-check"] },
  mesh("checked-mesh", check("ready")),
  { ...mesh("broken-checked-mesh", check("ready")), brokenBy: "deaf-proxy" },
  {
    name: "twin-checks-nomad",
    group: web(`${service(`${IN_NOMAD}\n${TCP_CHECK}`)}\n${service(`${IN_NOMAD}\n${TCP_CHECK}`, "twin")}`),
    notes: [LISTED_EARLY],
  },
  {
    name: "broken-readiness-nomad",
    group: web(service(`${IN_NOMAD}\n${READINESS}`)),
    brokenBy: "not-ready",
    warnings: [SERVES_ALONE],
    notes: [LISTED_EARLY],
  },
  {
    name: "slow-start-nomad",
    group: web(CHECKED_IN_NOMAD, inReplacement("sleep 15")),
    harm: "retried",
    notes: [LISTED_EARLY],
  },
  { name: "badly-proxied", group: behindProxy(""), harm: "failed", warnings: [ENDS_EARLY] },
  { name: "proxied", group: behindProxy(FULL_DELAY) },
  // The leader takes jobs in the order of their names, so this one's long moves overlap with the others.
  { name: "a-long-shutdown", group: PLAIN.replace(DELAY, 'shutdown_delay = "5m"') },
  {
    name: "a-long-poststop",
    group: `${taskBlock(SLEEP)}\n${named("upload", taskBlock(["/bin/sleep", "330"], { more: 'lifecycle { hook = "poststop" }' }))}`,
    hasNoCallers: true,
  },
  { name: "worker", group: taskBlock(SLEEP), hasNoCallers: true },
  { name: "by-index", group: web(service(check("ready"), "shard-${NOMAD_ALLOC_INDEX}")), hasNoCallers: true },
  { name: "single", group: PLAIN, count: 1, hasNoCallers: true },
  { name: "templated", group: `${PORTS}\n${RESTARTED_BY_TEMPLATE}`, hasNoCallers: true },
  { name: "standby", group: web(service(READINESS), STANDBYS), stays: ["serves-alone"], warnings: [SERVES_ALONE] },
  {
    name: "unready",
    // If a test lets this job move after all, `check_restart` ends its replacement.
    group: web(
      service(`${READINESS}\n${check("alive", 'name = "alive"\ncheck_restart {\nlimit = 2\ngrace = "60s"\n}')}`),
      "touch not-ready; [ $NOMAD_DC = a ] || touch not-alive",
    ),
    hasNoCallers: true,
    stays: ["none-serving", "none-serving"],
    warnings: [staysBehind("No allocation on a good node serves")],
  },
  {
    name: "never-rescheduled",
    group: `${PLAIN}\nreschedule {\nattempts = 0\nunlimited = false\n}`,
    stays: ["not-rescheduled", "not-rescheduled"],
  },
  { name: "deploying", group: PLAIN, isDeploying: true, stays: ["deploying", "deploying"] },
  {
    name: "peers-nomad",
    group: [PORTS, DELAY, CHECKED_IN_NOMAD, LISTS_PEERS].join("\n"),
    count: 3,
    stays: ["restarts-itself", "restarts-itself", "restarts-itself"],
  },
  {
    name: "never-ready",
    group: web(service(READINESS), inReplacement("touch not-ready")),
    count: 5,
    // Its failed replacement would pause the moves of all jobs, so a deployment holds it back until those have moved.
    isDeploying: true,
    stays: Array<"deploying">(5).fill("deploying"),
  },
  { name: "opted-out", group: PLAIN, meta: 'ibrl_follow_ranks = "false"', stays: ["no reason", "no reason"] },
];

export function shapesNamed(...names: string[]): Shape[] {
  return names.map((name) => SHAPES.find((shape) => shape.name === name) as Shape);
}
