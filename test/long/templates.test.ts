/**
 * Runs another team's Nomad template over all services, beside six real sidecars and 294 imitated ones with default
 * timings. host-1 has the servers and the template's task. A third of the cluster, with host-5 and host-6, is zone b.
 */
import { readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { NomadAgent } from "../../src/dev/agents/nomad-agent.js";
import { msUntilTick } from "../../src/runtime/clock.js";
import { computeCadence, TYPICAL_BEACON_BYTES } from "../../src/sidecar/self/cadence.js";
import { eventually } from "../harness/cluster.js";
import { ImitatedSidecars, SERVER_SETTINGS } from "../harness/imitated-sidecars.js";
import { preferringNewerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { networkOf } from "../harness/network-check.js";
import { nomadJob } from "../harness/nomad-job.js";
import { scenario } from "../harness/scenario.js";
import { registerInCatalog } from "../harness/tampering.js";

const TIMEOUT_MS = 600_000;
const PATIENTLY = { timeoutMs: 240_000, everyMs: 1_000 };
const SIDECARS = 300;
const HOSTS = 6;
const LOSS_RATIO = 0.1;
const MAX_DELAY_S = 15;
/** The changes come at these times in ten seconds of the wall clock. The first one just misses a quiet gap. */
const PHASES_MS = [5_800, 9_800, 1_800, 3_800, 7_800];
const TEMPLATE = "{{ range services }}{{ range service .Name }}{{ .Name }} {{ .Node }}:{{ .Port }}\n{{ end }}{{ end }}";

const whyNot = whyNoLab ?? whyNoNewerNomad;
const { step, independentCase } = scenario(whyNot, TIMEOUT_MS);
const imitated = new ImitatedSidecars(computeCadence(SIDECARS, TYPICAL_BEACON_BYTES));
let lab: Lab;
let server: Host;
let zoneA: Host[];
let zoneB: Host[];
let renderedFile: string;
let shopPort = 20_000;

beforeAll(async () => {
  if (whyNot !== null) return;
  lab = await Lab.start(HOSTS, {
    nomad: 1,
    agentsEnv: await preferringNewerNomad(),
    before: (host) => {
      host.consul["node_meta"] = { zone: host.number <= 4 ? "a" : "b" };
      if (host.number === 1) Object.assign(host.consul, SERVER_SETTINGS);
      host.flags = ["--beacon-events=off"];
    },
  });
  [server, zoneA, zoneB] = [lab.hosts[0] as Host, lab.hosts.slice(0, 4), lab.hosts.slice(4)];
  renderedFile = join(lab.folder.path, "services.txt");
}, TIMEOUT_MS);
afterAll(async () => {
  await imitated.stop();
  await lab?.end();
}, TIMEOUT_MS);

const rendered = () => readFileSync(renderedFile, "utf8");

/** Moves the service "shop" to a new port, and returns the seconds until it was rendered, or Infinity after 30 s. */
async function renderDelayS(): Promise<number> {
  shopPort += 1;
  const Service = { Service: "shop", Port: shopPort };
  await registerInCatalog(server.agent, { Node: "elsewhere", Address: server.address, Service });
  for (const changedAtMs = Date.now(); Date.now() - changedAtMs < 30_000; await sleep(200))
    if (rendered().includes(`shop elsewhere:${shopPort}\n`))
      return (statSync(renderedFile).mtimeMs - changedAtMs) / 1_000;
  return Infinity;
}

async function raftIndex(): Promise<{ index: number; atS: number }> {
  const { Stats } = await server.agent.getJson<{ Stats: { raft: { last_log_index: string } } }>("/v1/agent/self");
  return { index: Number(Stats.raft.last_log_index), atS: performance.now() / 1_000 };
}

/** Counts Consul's Raft writes about once a second until `work` ends. Returns the writes per second. */
async function writeRatesDuring(work: Promise<unknown>): Promise<{ mean: number; peak: number }> {
  const first = await raftIndex();
  let [last, peak] = [first, 0];
  while (await Promise.race([work.then(() => false), sleep(1_000, true)])) {
    const next = await raftIndex();
    peak = Math.max(peak, (next.index - last.index) / (next.atS - last.atS));
    last = next;
  }
  return { mean: (last.index - first.index) / (last.atS - first.atS), peak };
}

async function renderDelaysS(phasesMs: readonly number[]): Promise<number[]> {
  const delaysS = [];
  for (const phaseMs of phasesMs) {
    await sleep(msUntilTick(Date.now() - phaseMs, 10_000));
    delaysS.push(await renderDelayS());
  }
  return delaysS;
}

/** Makes a change at each phase, prints the delays and Consul's writes, and returns the longest delay. */
async function longestDelayS(label: string, phasesMs: readonly number[]): Promise<number> {
  const startMs = Date.now();
  const changing = renderDelaysS(phasesMs);
  const [delaysS, { mean, peak }] = await Promise.all([changing, writeRatesDuring(changing)]);
  const seconds = Math.round((Date.now() - startMs) / 1_000);
  const registrations = imitated.registrations.filter(({ atMs }) => atMs > startMs);
  const latestS = Math.max(...registrations.map(({ atMs }) => atMs % 10_000)) / 1_000;
  process.stderr.write(
    `${label}: rendered after ${delaysS.map((delayS) => delayS.toFixed(1)).join(", ")} s. ` +
      `${registrations.length} registrations in ${seconds} s, up to ${latestS.toFixed(1)} s after a window's start. ` +
      `${mean.toFixed(1)} Raft writes per second, and ${peak.toFixed(0)} at the peak.\n`,
  );
  // The imitated sidecars must have kept the catalog busy.
  expect(registrations.length).toBeGreaterThan(seconds);
  return Math.max(...delaysS);
}

step("the template lists all 300 sidecars", async () => {
  await registerInCatalog(server.agent, { Node: "elsewhere", Address: server.address, Service: { Service: "shop" } });
  const nomad = server.nomad as NomadAgent;
  const Templates = [{ EmbeddedTmpl: TEMPLATE, DestPath: "local/services.txt", ChangeMode: "noop" }];
  const script = `ln -s "$NOMAD_TASK_DIR/services.txt" ${renderedFile}; exec sleep 3600`;
  const Job = nomadJob("proxy", ["/bin/sh", "-c", script], { task: { Templates } });
  expect((await nomad.request("/v1/jobs", { method: "POST", body: JSON.stringify({ Job }) })).status).toBe(200);
  await imitated.start(server, [
    { hosts: zoneA, sidecars: (2 * SIDECARS) / 3 - zoneA.length },
    { hosts: zoneB, sidecars: SIDECARS / 3 - zoneB.length },
  ]);
  await eventually(() => expect(rendered().match(/^ibrl-beacon /gm)).toHaveLength(SIDECARS), PATIENTLY);
});

independentCase("at rest, the template renders each change within 15 s", async () => {
  expect(await longestDelayS("At rest", PHASES_MS)).toBeLessThanOrEqual(MAX_DELAY_S);
});

independentCase("while a zone loses 10 % of its packets, the template renders each change within 15 s", async () => {
  for (const host of zoneA) await host.lose(LOSS_RATIO, ...zoneB);
  for (const host of zoneB) await host.lose(LOSS_RATIO, ...zoneA);
  imitated.loss = { ratio: 1 - (1 - LOSS_RATIO) ** 2, sinceMs: Date.now() };
  expect(await longestDelayS("In the fault", [...PHASES_MS, ...PHASES_MS])).toBeLessThanOrEqual(MAX_DELAY_S);
  for (const { name } of zoneB) expect((await networkOf(server.agent, name)).output).toMatch(/\d+ % loss/);
});

independentCase("without the window, the same sidecars keep the template from rendering", async () => {
  imitated.cadence = { ...imitated.cadence, hasCatalogWindow: false };
  await sleep(10_000); // The writes that were waiting end.
  expect(await longestDelayS("Without the window", [0])).toBe(Infinity);
});
