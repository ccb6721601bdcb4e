/**
 * Measures where the blocks of `policy render` put a job if a zone is full, on a real Nomad server and on the model of
 * its scheduler. NOMAD_BIN selects the server's version. All kinds of blocks get the same random layouts.
 */
import { type Job, Scheduler, type SchedulerConfig } from "../test/harness/generated-clusters/scheduler.js";
import { type Random, seededRandom } from "../test/harness/seeded-random.js";
import { withServer } from "./rank-hits/mock-clients.js";
import { runBench } from "./report.js";
import { type Case, CASES, fill, type LoadedClient, type Placer, SIZE } from "./scheduler-model/full-zone-cases.js";
import { countsZeroAffinity, RealScheduler, tallyText } from "./scheduler-model/real-scheduler.js";

const KINDS = [
  { heading: "Nomad alone", blocks: { isRanked: false } },
  { heading: "without the guard", blocks: { isRanked: true } },
  { heading: "--no-spread", blocks: { isRanked: true, hasGuard: true } },
  { heading: "--spread", blocks: { isRanked: true, hasSpread: true, hasGuard: true } },
] as const;

function modelOf(config: SchedulerConfig, clients: readonly LoadedClient[], random: Random): Placer {
  const model = new Scheduler(config, clients, random);
  return Object.assign(model, { setClients: (changed: Scheduler["clients"]) => void (model.clients = changed) });
}

async function play(
  placer: Placer,
  { count, measure }: Case,
  clients: readonly LoadedClient[],
  blocks: Pick<Job, "isRanked">,
) {
  await placer.setClients(clients);
  await fill(placer, clients, ({ isDown }) => !isDown);
  const job = { id: "api", count, size: SIZE, datacenter: "*", ...blocks };
  await placer.deploy(job);
  return measure(placer, job, clients);
}

await runBench({ layouts: 10, seed: 1 }, ({ layouts, seed }, signal) =>
  withServer(async (server) => {
    const config = { algorithm: "binpack", countsZeroAffinity: countsZeroAffinity(server) } as const;
    const random = seededRandom(seed);
    const agreed: boolean[] = [];
    const rows = [];
    for (const one of CASES) {
      const drawn = Array.from({ length: layouts }, () => one.layout(random));
      const row: Record<string, string> = { name: one.name };
      for (const { heading, blocks } of KINDS) {
        const sums = { real: 0, model: 0 };
        for (const clients of drawn) {
          signal.throwIfAborted();
          const real = new RealScheduler(server, config, clients);
          sums.real += await play(real, one, clients, blocks);
          sums.model += await play(modelOf(config, clients, random), one, clients, blocks);
          agreed.push(...real.agreed);
        }
        row[heading] = `${(sums.real / layouts).toFixed(1)} (${(sums.model / layouts).toFixed(1)})`;
      }
      console.error(JSON.stringify(row));
      rows.push(row);
    }
    return {
      title: `Placement beside a full zone, with Nomad ${server.version}`,
      method:
        `Means over ${layouts} layouts of three zones with two clients each, and the model's in brackets. Unless a row says ` +
        "otherwise, the near zone has room for one allocation, and the other clients are 5 to 70 % full. " +
        `${tallyText(agreed)} placements with the blocks went to a client that the model scores highest.`,
      columns: [{ key: "name", heading: "what" }, ...KINDS.map(({ heading }) => ({ key: heading, heading }))],
      rows,
    };
  }, signal),
);
