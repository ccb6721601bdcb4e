/**
 * Measures where a real Nomad server places jobs that have the blocks of `policy render`. NOMAD_BIN selects its version.
 * Each trial draws its nodes from 300 mock clients with random fill levels, and has metadata keys of its own.
 */
import { randomUUID } from "node:crypto";
import type { NomadAgent } from "../src/dev/agents/nomad-agent.js";
import { rankByBands } from "../src/features/steering/ranks/bands.js";
import { rankBlocksJson } from "../src/features/steering/ranks/blocks.js";
import { rankKey } from "../src/features/steering/ranks/rank.js";
import { eventually } from "../test/harness/cluster.js";
import { type Random, seededRandom } from "../test/harness/seeded-random.js";
import { type Layout, LAYOUTS, nodeCount } from "./rank-hits/layouts.js";
import { CLIENT_SIZE, groupOf, type MockClient, withServer } from "./rank-hits/mock-clients.js";
import { runBench } from "./report.js";

const CLIENTS = 300;
/** A small trial stays in one Nomad datacenter, which spares the scheduler the other clients. */
const DATACENTER_SIZE = 10;
const MAX_FILL = 0.9;
const BLOCKS = {
  none: () => ({ affinities: [], spreads: [] }),
  default: (policy: string) => rankBlocksJson(policy),
  counted: (policy: string, count: number) => rankBlocksJson(policy, { count }),
};
type Blocks = keyof typeof BLOCKS;

interface Trial {
  name: string;
  layout: Layout;
  datacenter: string;
  bandByClient: ReadonlyMap<string, number>;
}

const datacenterOf = (index: number) => `mock-${Math.floor(index / DATACENTER_SIZE)}`;
const bandKey = (trial: string) => `unique.band.${trial}`;

/** Draws the trial's nodes, and gives them the ranks that the placement leader would. */
function drawTrial(name: string, layout: Layout, clients: readonly MockClient[], random: Random): Trial {
  const isSmall = nodeCount(layout) <= DATACENTER_SIZE;
  const datacenter = isSmall ? datacenterOf(random() * CLIENTS) : "*";
  const free = clients.filter((client) => !isSmall || client.datacenter === datacenter);
  const nodes = layout.bands.flatMap((size, band) =>
    Array.from({ length: size }, () => ({ band, ...(free.splice(random() * free.length, 1)[0] as MockClient) })),
  );
  const ranks = rankByBands(
    nodes.map(({ id, band }) => ({ id, state: "good", scorePpm: -band, isSchedulable: true, rank: undefined })),
    1,
  );
  for (const { id, band, meta } of nodes) {
    meta[rankKey(name)] = String(ranks.get(id));
    meta[bandKey(name)] = String(band);
  }
  return { name, layout, datacenter, bandByClient: new Map(nodes.map(({ id, band }) => [id, band])) };
}

/** Registers the job, and returns the IDs of each group's clients. */
async function place(
  nomad: NomadAgent,
  id: string,
  datacenter: string,
  groups: ReturnType<typeof groupOf>[],
): Promise<string[][]> {
  const body = JSON.stringify({ Job: { ID: id, Type: "service", Datacenters: [datacenter], TaskGroups: groups } });
  const response = await nomad.request("/v1/jobs", { method: "PUT", body });
  if (!response.ok) throw new Error(await response.text());
  const { JobModifyIndex } = (await response.json()) as { JobModifyIndex: number };
  return eventually(async () => {
    const path = `/v1/job/${id}/allocations?index=${JobModifyIndex}&wait=1s`;
    const allocations = await nomad.getJson<{ TaskGroup: string; NodeID: string }[]>(path);
    if (allocations.length < groups.reduce((sum, { Count }) => sum + Count, 0))
      throw new Error(`${id} is not placed: ${await nomad.getText(`/v1/job/${id}/evaluations`)}`);
    return groups.map(({ Name }) =>
      allocations.filter(({ TaskGroup }) => TaskGroup === Name).map(({ NodeID }) => NodeID),
    );
  });
}

/** Returns each group's share of hits, and whether all its copies are on one node. */
async function runTrial(nomad: NomadAgent, { name, layout, datacenter, bandByClient }: Trial, blocks: Blocks) {
  const { counts, spread, excludesBest, wantedBands = 1 } = layout;
  const attribute = `\${meta.${bandKey(name)}}`;
  const firstBand = excludesBest ? 1 : 0;
  const targets = spread === "targets" ? ["0", "1"].map((Value) => ({ Value, Percent: 50 })) : [];
  const ownSpreads = spread ? [{ Attribute: attribute, Weight: 50, SpreadTarget: targets }] : [];
  const groups = counts.map((count) => {
    const { affinities, spreads } = BLOCKS[blocks](name, count);
    return groupOf(count, 10, {
      Affinities: affinities,
      Constraints: [{ LTarget: attribute, Operand: ">=", RTarget: String(firstBand) }],
      Spreads: [...ownSpreads, ...spreads],
    });
  });
  return (await place(nomad, `${name}-${blocks}`, datacenter, groups)).map((ids) => {
    const bands = ids.map((id) => bandByClient.get(id) ?? -1);
    if (bands.some((band) => band < firstBand)) throw new Error(`${name} breaks the job's own constraint`);
    const count = ids.length;
    const wanted = bands.filter((band) => band < wantedBands).length;
    const hits = spread ? Math.ceil(count / 2) + Math.min(wanted, count - wanted) : wanted;
    return { count, hitShare: hits / count, isStacked: count > 1 && new Set(ids).size === 1 };
  });
}

async function measureLayout(nomad: NomadAgent, layout: Layout, trials: readonly Trial[], signal: AbortSignal) {
  const row: Record<string, string | number> = { layout: layout.name, counts: layout.counts.join(" ") };
  let stacked = 0;
  for (const blocks of Object.keys(BLOCKS) as Blocks[]) {
    const percentByCount = new Map<number, number>();
    for (const trial of trials) {
      signal.throwIfAborted();
      for (const { count, hitShare, isStacked } of await runTrial(nomad, trial, blocks)) {
        percentByCount.set(count, (percentByCount.get(count) ?? 0) + (100 * hitShare) / trials.length);
        if (isStacked && blocks !== "none") stacked += 1;
      }
    }
    row[blocks] = [...percentByCount.values()].map((percent) => percent.toFixed(0)).join(" ");
  }
  console.error(JSON.stringify(row));
  return { ...row, stacked };
}

await runBench({ trials: 50, "large-trials": 15, seed: 1, only: "" }, async (flags, signal) => {
  const random = seededRandom(flags.seed);
  const clients = Array.from({ length: CLIENTS }, (_, i): MockClient => ({
    id: randomUUID(),
    datacenter: datacenterOf(i),
    meta: {},
  }));
  const series = LAYOUTS.filter(({ name }) => name.includes(flags.only)).map((layout, i) => ({
    layout,
    trials: Array.from({ length: nodeCount(layout) > DATACENTER_SIZE ? flags["large-trials"] : flags.trials }, (_, n) =>
      drawTrial(`t${i}-${n}`, layout, clients, random),
    ),
  }));
  return withServer(async ({ nomad, version, register }) => {
    await register(clients);
    for (const { id, datacenter } of clients) {
      const Constraints = [{ LTarget: "${node.unique.id}", Operand: "=", RTarget: id }];
      await place(nomad, `fill-${id}`, datacenter, [
        groupOf(1, 10 + Math.round(random() * MAX_FILL * CLIENT_SIZE), { Constraints }),
      ]);
    }
    const rows = [];
    for (const { layout, trials } of series) rows.push(await measureLayout(nomad, layout, trials, signal));
    return {
      title: `Copies on the wanted nodes, with Nomad ${version}`,
      method: `Percent for each count, over ${flags.trials} trials, or ${flags["large-trials"]} above ${DATACENTER_SIZE} nodes. Each node is 0 to 90 % full.`,
      columns: [
        { key: "layout", heading: "layout" },
        { key: "counts", heading: "counts" },
        { key: "none", heading: "Nomad alone" },
        { key: "default", heading: "default blocks" },
        { key: "counted", heading: "with --count" },
        { key: "stacked", heading: "groups on one node" },
      ],
      rows,
    };
  }, signal);
});
