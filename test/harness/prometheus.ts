/** Runs Debian's Prometheus with the shipped alerts in a network namespace, and reads the shipped dashboard. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { projectRoot } from "../../src/runtime/project-root.js";
import type { RunFolder } from "../../src/dev/run-folder.js";
import { pathOfTool } from "./needs.js";
import type { Namespace } from "./netns.js";

export const MONITORING = join(projectRoot(), "nomad/monitoring");

export function dashboardQueries(): string[] {
  const { panels } = JSON.parse(readFileSync(join(MONITORING, "dashboard.json"), "utf8")) as {
    panels: { targets: { expr: string }[] }[];
  };
  return panels.flatMap(({ targets }) => targets.map(({ expr }) => expr));
}

/** Scrapes the targets. Resolves with a function that returns the response to a query, as JSON text. */
export async function startPrometheus(space: Namespace, folder: RunFolder, targets: readonly string[]) {
  const config = {
    global: { scrape_interval: "10s", evaluation_interval: "5s" },
    rule_files: [join(MONITORING, "alerts.yml")],
    scrape_configs: [{ job_name: "ibrl", static_configs: [{ targets }] }],
  };
  const configFile = join(folder.path, "prometheus.yml");
  writeFileSync(configFile, JSON.stringify(config));
  const flags = [`--config.file=${configFile}`, `--storage.tsdb.path=${join(folder.path, "tsdb")}`];
  await space.start("prometheus", pathOfTool("prometheus"), ...flags);
  const url = "http://127.0.0.1:9090/api/v1/query";
  return (query: string) => space.exec("curl", "-s", "--noproxy", "*", "--data-urlencode", `query=${query}`, url);
}
