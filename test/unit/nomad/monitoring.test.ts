/** Checks that the alerts and the dashboard in nomad/monitoring query only metrics and labels that exist. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { FINDING_KINDS, FAULT_LEVELS } from "../../../src/beacon/diagnosis/kinds.js";
import { FAULT_SCOPES } from "../../../src/beacon/diagnosis/places.js";
import { CLUSTER_STATES } from "../../../src/beacon/diagnosis/verdict.js";
import { BASIC_LINK_FAULTS } from "../../../src/beacon/diagnosis/kinds.js";
import { TRUST_STATES } from "../../../src/beacon/trust/trust-state.js";
import { projectRoot } from "../../../src/runtime/project-root.js";
import { STUCK_STATES } from "../../../src/features/placement/leader/leader-gauges.js";
import { ALERT_CASES } from "../../harness/alert-cases.js";
import { allMetrics } from "../../harness/all-metrics.js";

const text = (path: string) => readFileSync(join(projectRoot(), path), "utf8");
const alerts = text("nomad/monitoring/alerts.yml");
const { panels } = JSON.parse(text("nomad/monitoring/dashboard.json")) as {
  panels: { title: string; targets: { expr: string }[] }[];
};

const queries = [
  ...Array.from(alerts.matchAll(/^\s*expr: (.*)$/gm), ([, expr]) => expr as string),
  ...panels.flatMap(({ targets }) => targets.map(({ expr }) => expr)),
];

const GAUGE_LABELS: Readonly<Record<string, readonly string[]>> = {
  "hypercore_ibrl_nodes trust": TRUST_STATES,
  "hypercore_ibrl_workloads_stuck state": STUCK_STATES,
  "hypercore_ibrl_latency_seconds source": ["measured", "estimated"],
  "hypercore_ibrl_link_fault fault": BASIC_LINK_FAULTS,
  "hypercore_ibrl_faults kind": CLUSTER_STATES,
  "hypercore_ibrl_finding kind": FINDING_KINDS,
  "hypercore_ibrl_finding scope": FAULT_SCOPES,
  "hypercore_ibrl_finding_silenced kind": FINDING_KINDS,
  "hypercore_ibrl_finding_silenced scope": FAULT_SCOPES,
  "hypercore_ibrl_link_silenced kind": FINDING_KINDS,
  "hypercore_ibrl_finding level": FAULT_LEVELS,
};

test.each(queries)("nomad/monitoring: uses existing metrics and labels in %s", async (query) => {
  const { registry } = allMetrics({ defaults: false });
  const metrics = new Map((await registry.getMetricsAsJSON()).map((metric) => [metric.name, metric]));
  const selectors = Array.from(query.matchAll(/(hypercore_\w+)(?:\{([^}]*)\})?/g));
  const recorded = query.match(/ibrl:\w+/g) ?? [];
  for (const name of recorded) expect(text("nomad/monitoring/alerts.yml")).toContain(`- record: ${name}\n`);
  if (!/^(absent\()?up\{/.test(query)) expect([...selectors, ...recorded]).not.toHaveLength(0);
  for (const [, name, matchers = ""] of selectors) {
    expect([...metrics.keys()]).toContain(name);
    const { labelNames } = registry.getSingleMetric(name as string) as unknown as { labelNames: string[] };
    for (const [, label, , values] of matchers.matchAll(/(\w+)(=~?|!~)"([^"]*)"/g)) {
      expect(labelNames).toContain(label);
      // Counters export all of their label values from the start. Gauges do not, so their values are listed in
      // GAUGE_LABELS.
      const counted =
        metrics
          .get(name as string)
          ?.values.map(({ labels }) => String((labels as Record<string, unknown>)[label as string])) ?? [];
      expect([...counted, ...(GAUGE_LABELS[`${name} ${label}`] ?? [])]).toEqual(
        expect.arrayContaining((values as string).split("|")),
      );
    }
  }
});

test("alerts.yml: every alert has a promtool test case and is documented in the manual", () => {
  const names = Array.from(alerts.matchAll(/- alert: (\w+)/g), ([, name]) => name as string).sort();
  expect([...new Set(ALERT_CASES.flatMap(({ fires }) => fires.map(([name]) => name)))].sort()).toEqual(names);
  for (const name of names) expect(text("docs/how-to/monitor.md")).toContain(`\`${name}\``);
});
