/**
 * Places the same workloads with a latency policy and with Nomad's own binpack and spread. One of the five nodes has a
 * slow link from the start, and a second node gets one later. Each workload is an echo server that a sixth host calls,
 * so the latency is the one that callers see. The hosts are network namespaces on this machine.
 */
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import type { NomadAgent } from "../src/dev/agents/nomad-agent.js";
import { type LocalCluster, type LocalNode, startLocalCluster } from "../src/dev/local-cluster.js";
import { waitFor } from "../src/dev/agents/readiness.js";
import { createProgress } from "../src/dev/progress.js";
import { RunFolder } from "../src/dev/run-folder.js";
import { type SpawnResponse, WorkloadClient } from "../src/features/placement/api/workload-client.js";
import { type Namespace, NamespaceNetwork, whyNoNamespaces } from "../test/harness/netns.js";
import { median, type Report, runBench } from "./report.js";

const FOLDER_PREFIX = "hypercore-bench";
const NODES = 5;
/** A slow link delays each packet by up to this time, in both directions. */
const MAX_LINK_DELAY_MS = 40;
const TIMEOUT_MS = 120_000;
const POLICY = Buffer.from(
  JSON.stringify({
    version: 2,
    name: "near",
    mode: "enforce",
    rules: { max_latency_ms: 10 },
    scoring: { latency_weight: 1 },
    grace_s: 5,
  }),
);
const ECHO_SERVER_SCRIPT =
  'require("net").createServer((socket) => socket.setNoDelay().on("error", () => {}).pipe(socket)).listen(process.env.NOMAD_PORT_p80, process.env.NOMAD_IP_p80)';
/** This script prints the median round-trip time of one byte to each address, in milliseconds. */
const CALLER_SCRIPT = `
const roundTrips = (address) => new Promise((resolve, reject) => {
  const [host, port] = address.split(":");
  const times = [];
  let sentAt;
  const send = () => { sentAt = performance.now(); socket.write("x"); };
  const socket = require("net").connect(port, host, send).setNoDelay().on("error", reject).on("data", () => {
    times.push(performance.now() - sentAt);
    if (times.length < 21) return send();
    socket.destroy();
    resolve(times.sort((a, b) => a - b)[10]);
  });
});
(async () => {
  const medians = [];
  for (const address of process.argv.slice(1)) medians.push(await roundTrips(address));
  console.log(JSON.stringify(medians));
})();`;

const SCHEDULERS = { ibrl: "IBRL, policy by latency", binpack: "Nomad, binpack", spread: "Nomad, spread" } as const;
type Scheduler = keyof typeof SCHEDULERS;

interface Allocation {
  ID: string;
  JobID: string;
  NodeName: string;
  ClientStatus: string;
}

interface PlacementResult {
  latenciesMs: number[];
  /** The array has the number of workloads on each node, beginning with node-1. */
  onEach: number[];
  moves: number;
}

class Comparison {
  constructor(
    private readonly cluster: LocalCluster,
    private readonly caller: Namespace,
    private readonly client: WorkloadClient,
    private readonly signal: AbortSignal,
  ) {}

  /** Waits until the policy excludes exactly the nodes in `slow`. */
  async waitUntilExcluded(slow: readonly string[]): Promise<void> {
    await waitFor(
      `only ${slow.join(" and ")} slow`,
      async () => {
        const { decision } = await this.#spawn({ dry_run: true });
        const { order } = JSON.parse(Buffer.from(decision ?? []).toString()) as {
          order: { node: string; status: string }[];
        };
        return order.length === NODES &&
          order.every(({ node, status }) => (status === "excluded") === slow.includes(node))
          ? true
          : undefined;
      },
      { timeoutMs: TIMEOUT_MS, everyMs: 1_000, signal: this.signal },
    );
  }

  async place(way: Scheduler, workloads: number): Promise<void> {
    const model = way === "ibrl" ? undefined : await this.#jobTemplate();
    if (way !== "ibrl")
      await this.#nomad("/v1/operator/scheduler/configuration", {
        method: "PUT",
        body: JSON.stringify({ SchedulerAlgorithm: way }),
      });
    for (let i = 0; i < workloads; i++) {
      const id = model === undefined ? ((await this.#spawn({})).id ?? "") : `plain-${way}-${String(i)}`;
      if (model !== undefined)
        await this.#nomad("/v1/jobs", {
          method: "POST",
          body: JSON.stringify({ Job: { ...model, ID: id, Name: id } }),
        });
      await waitFor(
        `${id} running`,
        async () => ((await this.#running()).some(({ JobID }) => JobID === id) ? true : undefined),
        { timeoutMs: TIMEOUT_MS, signal: this.signal },
      );
    }
  }

  async measure(): Promise<PlacementResult> {
    const running = await this.#running();
    const addresses = await Promise.all(
      running.map(async ({ ID }) => {
        const { AllocatedResources } = await this.#nomad<{
          AllocatedResources: { Shared: { Ports: { Value: number; HostIP: string }[] } };
        }>(`/v1/allocation/${ID}`);
        const [port] = AllocatedResources.Shared.Ports;
        return `${port?.HostIP ?? ""}:${String(port?.Value)}`;
      }),
    );
    const latenciesMs = JSON.parse(
      await this.caller.exec(process.execPath, "-e", CALLER_SCRIPT, ...addresses),
    ) as number[];
    const all = await this.#nomad<Allocation[]>("/v1/allocations");
    return {
      latenciesMs,
      onEach: this.cluster.nodes.map(({ name }) => running.filter(({ NodeName }) => NodeName === name).length),
      moves: all.length - new Set(all.map(({ JobID }) => JobID)).size,
    };
  }

  /** Purges all jobs and waits until Nomad lists no allocation. */
  async removeAll(): Promise<void> {
    for (const { ID } of await this.#nomad<{ ID: string }[]>("/v1/jobs"))
      await this.#nomad(`/v1/job/${ID}?purge=true`, { method: "DELETE" });
    await waitFor(
      "all workloads ended",
      async () =>
        (await this.#nomad<Allocation[]>("/v1/allocations")).every(({ ClientStatus }) => ClientStatus !== "running")
          ? true
          : undefined,
      { timeoutMs: TIMEOUT_MS, signal: this.signal },
    );
    await this.#nomad("/v1/system/gc", { method: "PUT" });
    await waitFor(
      "Nomad's lists empty",
      async () => ((await this.#nomad<Allocation[]>("/v1/allocations")).length === 0 ? true : undefined),
      { timeoutMs: TIMEOUT_MS, signal: this.signal },
    );
  }

  /** Returns the job that a spawn registers, without the constraints that tie it to a node. */
  async #jobTemplate(): Promise<object> {
    const { id = "" } = await this.#spawn({});
    const {
      CreateIndex: _c,
      ModifyIndex: _m,
      JobModifyIndex: _j,
      Status: _s,
      SubmitTime: _t,
      Version: _v,
      Constraints: _p,
      Meta: _o,
      ...job
    } = await this.#nomad<Record<string, unknown>>(`/v1/job/${id}`);
    await this.removeAll();
    return job;
  }

  #spawn(more: { dry_run?: boolean }): Promise<SpawnResponse> {
    const image_ref = `raw_exec://${encodeURI(process.execPath)}?arg=-e&arg=${encodeURIComponent(ECHO_SERVER_SCRIPT)}`;
    return this.client.spawn(
      { image_ref, cores: 1, memory: 64, dynamic_ports: [80], policy: POLICY, ...more },
      TIMEOUT_MS,
    );
  }

  async #running(): Promise<Allocation[]> {
    return (await this.#nomad<Allocation[]>("/v1/allocations")).filter(
      ({ ClientStatus }) => ClientStatus === "running",
    );
  }

  async #nomad<T>(path: string, init: { method?: string; body?: string } = {}): Promise<T> {
    const { nomad } = this.cluster.nodes[0] as LocalNode;
    const answer = await (nomad as NomadAgent).request(path, { ...init, signal: this.signal });
    const text = await answer.text();
    if (!answer.ok) throw new Error(`${path}: ${text}`);
    return (text === "" ? undefined : JSON.parse(text)) as T;
  }
}

await runBench(
  { rounds: 1, workloads: 12, "settle-s": 60 },
  async ({ rounds, workloads, "settle-s": settleS }, signal): Promise<Report> => {
    const skipReason = await whyNoNamespaces();
    if (skipReason !== null) throw new Error(skipReason);
    const progress = createProgress();
    const run = RunFolder.create(FOLDER_PREFIX);
    const network = await NamespaceNetwork.create(NODES + 1, run);
    const at = (index: number): Namespace => network.nodes[index] as Namespace;
    const rows: Report["rows"][number][] = [];
    try {
      const wires = [
        await at(3).lossyWire({ lossRatio: 0, jitterMs: MAX_LINK_DELAY_MS }),
        await at(4).lossyWire({ lossRatio: 0, jitterMs: MAX_LINK_DELAY_MS }),
      ] as const;
      const cluster = await startLocalCluster({
        nodes: NODES,
        nomad: true,
        folderPrefix: FOLDER_PREFIX,
        env: process.env,
        progress,
        signal,
        placement: (index) => at(index).placement,
        nomadConfig: () => ({ client: { network_interface: "eth0" } }),
        sidecarArgs: () => [
          "--insecure-bind",
          "--measure-interval=1s",
          "--publish-interval-min=2s",
          "--probe-window=10s",
        ],
      });
      try {
        wires[1].bad();
        const sidecar = cluster.nodes[0]?.sidecar;
        const client = new WorkloadClient(await at(0).forward(Number(sidecar?.grpcAddr.split(":")[1])), {
          apiToken: readFileSync(sidecar?.apiTokenFile ?? "", "utf8").trim(),
        });
        const comparison = new Comparison(cluster, at(NODES), client, signal);
        try {
          for (let round = 1; round <= rounds; round++) {
            for (const way of Object.keys(SCHEDULERS) as Scheduler[]) {
              wires[0].clean();
              await comparison.waitUntilExcluded(["node-5"]);
              progress.note(`${SCHEDULERS[way]}, round ${String(round)}`);
              await comparison.place(way, workloads);
              const row = (when: string, { latenciesMs, onEach, moves }: PlacementResult) =>
                rows.push({
                  way: SCHEDULERS[way],
                  when,
                  medianMs: median(latenciesMs),
                  meanMs: latenciesMs.reduce((sum, ms) => sum + ms, 0) / latenciesMs.length,
                  worstMs: Math.max(...latenciesMs),
                  onEach: onEach.join(" "),
                  moves,
                });
              row("node-5 slow", await comparison.measure());
              wires[0].bad();
              await sleep(settleS * 1_000, undefined, { signal });
              row("node-4 too", await comparison.measure());
              await comparison.removeAll();
            }
          }
        } finally {
          client.close();
        }
      } finally {
        await cluster.stop();
      }
    } finally {
      await network.remove();
    }
    return {
      title: "Placement beside Nomad's own",
      method:
        `Method: ${String(workloads)} servers of 1,000 MHz each, placed one after the other on five nodes by three ways in turn. node-5's link holds up each packet for up to\n` +
        `${String(MAX_LINK_DELAY_MS)} ms, both ways; after the placement node-4's does so too, and ${String(settleS)} s later all is looked at again. Latency: median round trip of one byte from a\n` +
        "sixth host to each workload. Moves: allocations beyond one for each workload. The baseline is Nomad with the same jobs, free to run anywhere.",
      columns: [
        { key: "way", heading: "Placed by" },
        { key: "when", heading: "Slow links" },
        { key: "medianMs", heading: "Median ms", digits: 2 },
        { key: "meanMs", heading: "Mean", digits: 2 },
        { key: "worstMs", heading: "Worst", digits: 2 },
        { key: "onEach", heading: "On each node" },
        { key: "moves", heading: "Moves" },
      ],
      rows,
    };
  },
);
