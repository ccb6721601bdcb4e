/**
 * Defines test cases for `promtool test rules` on nomad/monitoring/alerts.yml. Alerts that a case does not list must
 * not fire.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { projectRoot } from "../../src/runtime/project-root.js";

type Labels = Record<string, string>;
interface Series {
  series: string;
  /** The values are in promtool's expanding notation, with one sample every 30 s. */
  values: string;
}
export interface AlertCase {
  title: string;
  input: Series[];
  /** The rules are evaluated at this time, which defaults to "10m". */
  at?: string;
  /** These alerts must fire. Their severity is "warning" unless the labels override it. */
  fires: [alert: string, labels: Labels, summary: string][];
  /** The dashboard's Findings panel must show these label sets. */
  panel?: Labels[];
}

const ALWAYS = "1x200";
const STOPS_EARLY = "1x4 stale";
const CRITICAL = { severity: "critical" };
const HOSTS = ["a", "b", "c", "d"];

const selector = (name: string, labels: Labels): string =>
  `${name}{${Object.entries(labels)
    .map(([label, value]) => `${label}="${value}"`)
    .join()}}`;
const sidecarLabels = (instance: string, labels: Labels = {}): Labels => ({ job: "ibrl", instance, ...labels });
const up = (instance: string, values = ALWAYS): Series => ({ series: selector("up", sidecarLabels(instance)), values });
const metric = (name: string, instance: string, labels: Labels = {}, values = ALWAYS): Series => ({
  series: selector(`hypercore_ibrl_${name}`, sidecarLabels(instance, labels)),
  values,
});
/** Returns the series of sidecars that are up and report a measured latency. */
const running = (...instances: string[]): Series[] =>
  instances.flatMap((instance) => [up(instance), metric("latency_seconds", instance, { source: "measured" })]);
const link = (instance: string, peer: string, fault: string, values = ALWAYS): Series =>
  metric("link_fault", instance, { peer, fault }, values);
const finding = (instance: string, node: string, scope: string, kind: string, level = "bad", values = ALWAYS) =>
  metric("finding", instance, { node, scope, kind, level }, values);
/** Returns series in which both ends of every link of node d report this fault. */
const linksOfD = (fault: string): Series[] =>
  ["a", "b", "c"].flatMap((other) => [link(other, "d", fault), link("d", other, fault)]);

const silencedFinding = (instance: string, node: string, scope: string, kind: string): Series[] => [
  finding(instance, node, scope, kind),
  metric("finding_silenced", instance, { node, scope, kind, level: "bad" }),
];
const silencedLinksOfD = (kind: string): Series[] =>
  ["a", "b", "c"].flatMap((other) => [
    metric("link_silenced", other, { peer: "d", kind }),
    metric("link_silenced", "d", { peer: other, kind }),
  ]);

/** Returns the members as the sidecar on node a lists them, with these values for node d. */
const members = (ofD: string): Series[] =>
  HOSTS.map((node) => metric("member_up", "a", { node }, node === "d" ? ofD : ALWAYS));
const D_IS_MISSED = [finding("a", "d", "host", "no-answer"), metric("faults", "a", { kind: "hosts-down" })];

export const ALERT_CASES: AlertCase[] = [
  {
    title: "a healthy cluster fires none",
    input: [
      ...running(...HOSTS),
      link("a", "b", "loss", "0x200"),
      metric("loss_ratio", "a", {}, "0.005x200"),
      metric("consul_up", "a"),
      metric("placement_leader", "a"),
      metric("faults", "a", { kind: "hosts-down" }, "0x200"),
    ],
    fires: [],
  },
  {
    title: "only sidecars that have a federation server can lose it",
    input: [
      ...running(...HOSTS),
      ...HOSTS.flatMap((host) => [
        metric("consul_up", host),
        metric("beacon_configured", host, {}, host === "a" ? "0x200" : ALWAYS),
        metric("beacon_connected", host, {}, host === "b" ? ALWAYS : "0x200"),
      ]),
    ],
    fires: [
      [
        "IbrlFederationDown",
        {},
        "2 sidecars have no connection to the federation server: `hypercore cluster list` says why",
      ],
    ],
  },
  {
    title: "a bad host that three sidecars report, with two kinds, fires one alert",
    input: [
      ...running(...HOSTS),
      ...["a", "b", "d"].flatMap((by) => [finding(by, "d", "host", "loss"), finding(by, "d", "host", "slow")]),
      ...linksOfD("loss"),
      ...HOSTS.map((host) => metric("loss_ratio", host, {}, "0.07x200")),
      metric("faults", "a", { kind: "hosts-bad" }),
    ],
    fires: [["IbrlBadHost", { node: "d" }, "The network of d is bad: loss slow"]],
    panel: ["loss", "slow"].map((kind) => ({ node: "d", kind, scope: "host", level: "bad" })),
  },
  {
    title: "two bad hosts that only their own sidecars report are both named, and so is a link between others",
    input: [
      ...running(...HOSTS),
      finding("c", "c", "host", "large-packets"),
      finding("d", "d", "host", "probe-port"),
      ...linksOfD("no-answer"),
      link("a", "b", "slow"),
    ],
    fires: [
      ["IbrlBadHost", { node: "c" }, "The network of c is bad: large-packets"],
      ["IbrlBadHost", { node: "d" }, "The network of d is bad: probe-port"],
      [
        "IbrlSlowLink",
        sidecarLabels("a", { peer: "b", fault: "slow" }),
        "The link between a and b is much slower than usual",
      ],
    ],
  },
  {
    title: "unreachable workloads fire their own alert if they are bad and not silenced, and hide no bad link",
    input: [
      ...running(...HOSTS),
      ...["a", "d"].map((by) => finding(by, "d", "host", "workload-ports")),
      finding("a", "", "cluster", "workload-ports"),
      finding("a", "c", "host", "workload-ports", "degraded"),
      ...silencedFinding("a", "b", "host", "workload-ports"),
      link("a", "d", "loss"),
    ],
    fires: [
      [
        "IbrlUnreachableWorkloads",
        { ...CRITICAL, node: "d" },
        "Other nodes cannot reach the workloads of d: `hypercore cluster faults` says why",
      ],
      [
        "IbrlUnreachableWorkloads",
        CRITICAL,
        "Other nodes cannot reach the workloads of several clients: `hypercore cluster faults` says why",
      ],
      ["IbrlBadLink", sidecarLabels("a", { peer: "d", fault: "loss" }), "a loses packets on its link with d"],
    ],
  },
  {
    title: "a silenced bad host, link and cluster fire none",
    input: [
      ...running(...HOSTS),
      ...["a", "d"].flatMap((by) => silencedFinding(by, "d", "host", "loss")),
      ...["a", "b"].flatMap((end) => silencedFinding("a", end, "link", "tcp")),
      ...silencedFinding("a", "", "cluster", "large-packets"),
      ...linksOfD("loss"),
      ...silencedLinksOfD("loss"),
      ...HOSTS.map((host) => metric("loss_ratio", host, {}, "0.07x200")),
      metric("faults", "a", { kind: "hosts-bad" }),
    ],
    fires: [],
  },
  {
    title: "a silence of loss hides neither another kind on that host nor another link",
    input: [
      ...running(...HOSTS),
      ...silencedFinding("a", "d", "host", "loss"),
      finding("a", "d", "host", "no-answer"),
      link("a", "b", "loss"),
    ],
    fires: [
      ["IbrlHostDown", { ...CRITICAL, node: "d" }, "d is down or does not answer"],
      ["IbrlBadLink", sidecarLabels("a", { peer: "b", fault: "loss" }), "a loses packets on its link with b"],
    ],
  },
  {
    title: "a dead host with a silence fires none",
    input: [
      ...running("a", "b", "c"),
      up("d", "1x4 0x200"),
      ...silencedFinding("a", "d", "host", "no-answer"),
      link("b", "d", "no-answer"),
      metric("faults", "a", { kind: "hosts-down" }),
    ],
    fires: [],
  },
  {
    title: "a degraded host and a finding that has ended fire none",
    input: [
      ...running(...HOSTS),
      finding("a", "a", "host", "host-stalled", "degraded"),
      finding("b", "b", "host", "loss", "bad", STOPS_EARLY),
    ],
    fires: [],
  },
  {
    title: "a host that two readers of the cluster find silent is down, and not also bad",
    input: [
      ...running("a", "b", "c"),
      ...["a", "b"].flatMap((by) => [
        finding(by, "d", "host", "no-answer"),
        metric("faults", by, { kind: "hosts-down" }),
      ]),
    ],
    fires: [["IbrlHostDown", { ...CRITICAL, node: "d" }, "d is down or does not answer"]],
  },
  {
    title: "a wrong clock is not called a bad network",
    input: [
      ...running(...HOSTS),
      finding("a", "c", "host", "not-publishing"),
      finding("a", "b", "link", "not-publishing"),
      finding("a", "", "cluster", "not-publishing"),
    ],
    fires: [
      ["IbrlBadHost", { node: "c" }, "The clock of c is wrong"],
      ["IbrlFaultyLink", { node: "b", kind: "not-publishing" }, "The clocks of b and its peer differ"],
      [
        "IbrlBadNetwork",
        { ...CRITICAL, scope: "cluster", kind: "not-publishing" },
        "The nodes' clocks differ: `hypercore cluster top` says more",
      ],
    ],
  },
  {
    title: "a dead host fires one alert, although its sidecar is down too",
    input: [...running("a", "b", "c"), up("d", "1x4 0x200"), ...members("1x4 0x200"), ...D_IS_MISSED],
    fires: [["IbrlHostDown", { ...CRITICAL, node: "d" }, "d is down or does not answer"]],
  },
  {
    title: "a crashed sidecar on a live member fires one alert",
    input: [...running("a", "b", "c"), up("d", "1x4 0x200"), ...members(ALWAYS), ...D_IS_MISSED],
    fires: [["IbrlSidecarDown", sidecarLabels("d"), "The sidecar on d does not answer"]],
  },
  {
    title: "a member that has left and returned without its sidecar fires",
    input: [...running("a", "b", "c"), up("d", STOPS_EARLY), ...members(`${STOPS_EARLY} _x3 1x200`)],
    fires: [["IbrlSidecarDown", sidecarLabels("d"), "The sidecar on d does not answer"]],
  },
  ...[STOPS_EARLY, "1x4 0x200"].map((values) => ({
    title: `a node that has left fires none, with up = ${values}`,
    input: [...running("a", "b", "c"), up("d", values), ...members(STOPS_EARLY)],
    at: "61m",
    fires: [],
  })),
  {
    title: "a sidecar that is cut off from Consul blames no peer",
    input: [
      ...running(...HOSTS),
      ...HOSTS.map((host) => metric("consul_up", host, {}, host === "a" ? "0x200" : ALWAYS)),
      ...D_IS_MISSED,
    ],
    fires: [
      [
        "IbrlConsulDown",
        sidecarLabels("a"),
        "The sidecar on a hears nothing new from Consul: `hypercore cluster list` says why",
      ],
    ],
  },
  {
    title: "a dead host is named by its sidecar if no sidecar reads the cluster",
    input: [
      ...running("a", "b", "c"),
      up("d", "1x4 0x200"),
      ...["a", "b", "c"].map((by) => link(by, "d", "no-answer", "0x4 1 stale")),
    ],
    fires: [["IbrlSidecarDown", sidecarLabels("d"), "The sidecar on d does not answer"]],
  },
  {
    title: "each kind of bad link fires its own alert",
    input: [
      ...running(...HOSTS),
      link("a", "b", "loss"),
      link("b", "c", "no-answer"),
      finding("a", "a", "link", "loss"),
      ...["a", "c", "d"].flatMap((by) => ["c", "d"].map((node) => finding(by, node, "link", "some-paths"))),
    ],
    fires: [
      ["IbrlBadLink", sidecarLabels("a", { peer: "b", fault: "loss" }), "a loses packets on its link with b"],
      ["IbrlSilentLink", sidecarLabels("b", { peer: "c", fault: "no-answer" }), "c does not answer b"],
      ["IbrlFaultyLink", { node: "c", kind: "some-paths" }, "A link of c is bad (some-paths)"],
      ["IbrlFaultyLink", { node: "d", kind: "some-paths" }, "A link of d is bad (some-paths)"],
    ],
  },
  {
    title: "a fault of a boundary or of the cluster fires once, and blames no host",
    input: [
      ...running(...HOSTS),
      ...HOSTS.flatMap((by) => [finding(by, by, "boundary", "slow"), finding(by, "", "cluster", "loss")]),
    ],
    fires: [
      [
        "IbrlBadNetwork",
        { ...CRITICAL, scope: "boundary", kind: "slow" },
        "The network between groups of nodes is bad (slow): `hypercore cluster top` says more",
      ],
      [
        "IbrlBadNetwork",
        { ...CRITICAL, scope: "cluster", kind: "loss" },
        "The network of the whole cluster is bad (loss): `hypercore cluster top` says more",
      ],
    ],
  },
  {
    title: "sidecars without findings still fire by their counts of hosts",
    input: [
      ...running("a"),
      metric("faults", "a", { kind: "hosts-down" }, "2x200"),
      metric("faults", "a", { kind: "hosts-bad" }),
    ],
    fires: [
      ["IbrlHostDown", CRITICAL, "2 nodes are down or do not answer: `hypercore cluster top` names them"],
      ["IbrlBadHost", {}, "Most links of 1 nodes are bad: `hypercore cluster top` names them"],
    ],
  },
  {
    title: "a link's average loss raises no alert without a signed fault",
    input: [
      ...running("a", "b"),
      link("a", "c", "loss", "0x200"),
      ...["a", "b"].map((by) => metric("link_loss_ratio", by, { peer: "c", direction: "to" }, "0.5x200")),
    ],
    fires: [],
  },
  {
    title: "a sidecar that left Consul fires, unless it has returned",
    input: [
      ...running("a"),
      up("b", STOPS_EARLY),
      up("c", `${STOPS_EARLY} _x5 1x200`),
      metric("latency_seconds", "c", { source: "measured" }),
    ],
    fires: [["IbrlSidecarDown", sidecarLabels("b"), "The sidecar on b does not answer"]],
  },
  {
    title: "if all sidecars have left, one alert still fires after the first hour",
    input: [up("a", STOPS_EARLY), up("b", STOPS_EARLY)],
    at: "90m",
    fires: [["IbrlNoSidecars", { job: "ibrl" }, "Prometheus finds no sidecar"]],
  },
  {
    title: "loss, no measurement and a silent Consul each name their sidecar",
    input: [
      ...running("a", "c"),
      metric("loss_ratio", "a", {}, "0.05x200"),
      up("b"),
      metric("consul_up", "c", {}, "0x200"),
    ],
    fires: [
      ["IbrlPacketLoss", sidecarLabels("a"), "a loses 5% of its probes"],
      ["IbrlNotMeasured", sidecarLabels("b"), "The latency of b is not measured"],
      [
        "IbrlConsulDown",
        sidecarLabels("c"),
        "The sidecar on c hears nothing new from Consul: `hypercore cluster list` says why",
      ],
    ],
  },
  {
    title: "a key conflict, no placement leader and a stuck workload fire once for two sidecars",
    input: [
      ...running("a", "b"),
      ...["a", "b"].flatMap((by) => [
        metric("nodes", by, { trust: "pin-conflict" }, "2x200"),
        metric("placement_leader", by, {}, "0x200"),
        metric("workloads_stuck", by, { state: "may-live" }, "3x200"),
      ]),
    ],
    fires: [
      [
        "IbrlKeyConflict",
        { ...CRITICAL, trust: "pin-conflict" },
        "2 nodes are pin-conflict: `hypercore trust list` names them",
      ],
      [
        "IbrlNoPlacementLeader",
        CRITICAL,
        "Nothing updates ranks or moves workloads: `hypercore cluster leader` says what to do",
      ],
      ["IbrlWorkloadStuck", CRITICAL, "3 workloads should move and cannot: the log of the placement leader says why"],
    ],
  },
  {
    title: "ranks whose controllers are gone fire once, without any placer",
    input: [...running("a", "b"), ...["a", "b"].map((by) => metric("placement_lock_held", by, {}, "0x200"))],
    fires: [
      [
        "IbrlNoPlacementLeader",
        CRITICAL,
        "Nothing updates ranks or moves workloads: `hypercore cluster leader` says what to do",
      ],
    ],
  },
  {
    title: "placers that wait behind a controller fire nothing",
    input: [
      ...running("a", "b"),
      ...["a", "b"].map((by) => metric("placement_leader", by, {}, "0x200")),
      metric("placement_lock_held", "a", {}, "1x200"),
    ],
    fires: [],
  },
  {
    title: "a workload that is down fires once for two placers, and one that is failing over does not",
    input: [
      ...running("a", "b"),
      ...["a", "b"].map((by) =>
        metric("workload_down_seconds", by, { id: "ibrl-1", workload: "web", reason: "no node" }, "20+30x200"),
      ),
      metric("workload_down_seconds", "a", { id: "ibrl-2", workload: "api", reason: "lost" }, "40x200"),
    ],
    fires: [
      [
        "IbrlWorkloadDown",
        { ...CRITICAL, id: "ibrl-1", workload: "web", reason: "no node" },
        "The workload web does not run: no node",
      ],
    ],
  },
  {
    title: "a message that is overdue while its sender changes",
    input: [
      up("a"),
      metric("latency_seconds", "a", { source: "measured" }),
      metric("notification_unsent_age_seconds", "a", {}, "0+30x19 0"),
    ],
    fires: [
      ["IbrlMessagesNotSent", CRITICAL, "Messages about faults are not getting out: `hypercore notify test` says why"],
    ],
  },
  {
    title: "ranks that stay frozen under a new leader fire, and those that wait for a failover do not",
    at: "15m",
    input: [
      ...running("a", "b"),
      metric("ranks_current", "a", { policy: "near-typo" }, "0x14 stale"),
      metric("ranks_current", "b", { policy: "near-typo" }, "_x17 0x200"),
      metric("ranks_current", "b", { policy: "near-pg" }, "1x18 0x200"),
    ],
    fires: [
      [
        "IbrlRanksFrozen",
        { policy: "near-typo" },
        "The ranks of near-typo are frozen: the log of the placement leader says why",
      ],
    ],
  },
  {
    title: "no writer of incidents",
    input: HOSTS.flatMap((host) => [
      up(host),
      metric("latency_seconds", host, { source: "measured" }),
      metric("incident_writer", host, {}, "0x200"),
    ]),
    fires: [
      [
        "IbrlNoIncidentWriter",
        CRITICAL,
        "No sidecar records incidents or sends messages: check Consul, the tokens and the clocks",
      ],
    ],
  },
];

/** Returns the content of a test file for `promtool test rules`. */
export function promtoolTest({ input, at = "10m", fires, panel }: AlertCase): object {
  const [rules, dashboard] = ["alerts.yml", "dashboard.json"].map((name) =>
    join(projectRoot(), "nomad/monitoring", name),
  ) as [string, string];
  const { panels } = JSON.parse(readFileSync(dashboard, "utf8")) as {
    panels: { title: string; targets: { expr: string }[] }[];
  };
  const alerts = Array.from(readFileSync(rules, "utf8").matchAll(/- alert: (\w+)/g), ([, alertname]) => ({
    eval_time: at,
    alertname,
    exp_alerts: fires
      .filter(([name]) => name === alertname)
      .map(([, labels, summary]) => ({ exp_labels: { severity: "warning", ...labels }, exp_annotations: { summary } })),
  }));
  const query = panel && {
    eval_time: at,
    expr: panels.find(({ title }) => title === "Findings")?.targets[0]?.expr,
    exp_samples: panel.map((labels) => ({ labels: selector("", labels), value: 1 })),
  };
  const test = {
    interval: "30s",
    input_series: input,
    alert_rule_test: alerts,
    promql_expr_test: query ? [query] : [],
  };
  return { rule_files: [rules], evaluation_interval: "30s", tests: [test] };
}
