/**
 * Measures what one check for stuck jobs asks of a real Nomad server with imitated clients. Run it like nomad-load.ts:
 * as root with `unshare -n`, and with Nomad 1.11 in NOMAD_BIN.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { connectNomad } from "../src/agents/nomad/connect.js";
import { nomadSettingsFrom } from "../src/agents/nomad/settings.js";
import { findBinary } from "../src/dev/binaries/binaries.js";
import { childController } from "../src/runtime/child-signal.js";
import { quiet, testRunFolder } from "../test/harness/cluster.js";
import { ImitatedCluster } from "./nomad-load/cluster.js";
import { CountingProxy } from "./nomad-load/counting-proxy.js";
import { SERVICE_COUNT, serviceJob, systemJob } from "./nomad-load/jobs.js";
import { prepareNamespace, startServers } from "./nomad-load/servers.js";
import { type Report, runBench } from "./report.js";

const DEFAULTS = { nodes: 500, services: 100 };
/** The imitated clients have reported the allocations of an update by then. */
const SETTLE_MS = 5_000;

/** Returns a new version of the job, whose tasks must be replaced. */
function updated(job: ReturnType<typeof systemJob | typeof serviceJob>, Update: object) {
  const TaskGroups = job.TaskGroups.map((group) => {
    const Tasks = group.Tasks.map((task) => ({ ...task, Config: { image: "example:2" } }));
    return { ...group, Tasks, Update };
  });
  return { ...job, TaskGroups };
}

async function measureCases(cluster: ImitatedCluster, { nodes, services }: typeof DEFAULTS): Promise<Report["rows"]> {
  const server = cluster.servers.nomad;
  const proxy = new CountingProxy(server, {});
  const nomad = connectNomad(nomadSettingsFrom({ NOMAD_ADDR: await proxy.listen() }), { timeoutMs: 120_000 });
  const count = async (what: string, read: () => Promise<readonly unknown[]> = nomad.stuckJobs) => {
    proxy.tallies.clear();
    const { length } = await read();
    // The proxy counts a request when its response has closed.
    await sleep(100);
    return { what, found: length, ...proxy.total() };
  };
  const startUpdate = async (job: { ID: string }) => {
    await cluster.submit(job);
    const deployment = () => server.call<{ ID: string; JobVersion: number } | null>(`job/${job.ID}/deployment`);
    await cluster.until("a deployment", async () => (await deployment())?.JobVersion === 1);
    await sleep(SETTLE_MS);
    return async () => {
      const DeploymentID = (await deployment())?.ID;
      await server.call(`deployment/fail/${DeploymentID}`, { DeploymentID });
      await sleep(SETTLE_MS);
    };
  };

  await cluster.addClients(nodes);
  await cluster.submit(systemJob("ingress"));
  for (let i = 0; i < services; i++) await cluster.submit(serviceJob(`service-${i}`, "service"));
  await cluster.until("healthy services", () => cluster.countHealthy("service") >= services * SERVICE_COUNT);
  const baseline = await count("The list of clients", nomad.clients);
  const rows = [baseline, await count("No update is under way")];

  const failIngress = await startUpdate(updated(systemJob("ingress"), { MaxParallel: 10 }));
  rows.push(await count("A system job is being updated"));
  await failIngress();
  rows.push(await count("It is stuck: the first check"), await count("It is stuck: each later check"));
  const rejectCanary = await startUpdate(updated(serviceJob("service-0", "service"), { MaxParallel: 1, Canary: 1 }));
  await rejectCanary();
  rows.push(await count("A service is stuck too"));
  return rows.map((row) => ({ ...row, kb: row.bytes / 1_000, ratio: row.bytes / baseline.bytes }));
}

await runBench(DEFAULTS, async (flags, signal) => {
  prepareNamespace();
  const consul = await findBinary("consul", { env: process.env, progress: quiet });
  const nomad = await findBinary("nomad", { env: process.env, progress: quiet });
  const run = testRunFolder();
  const running = childController(signal);
  try {
    const servers = await startServers("127.0.0.1", { consul: consul.path, nomad: nomad.path }, run);
    return {
      title: `One check for stuck jobs on Nomad ${nomad.version}: ${flags.nodes} clients, ${flags.services} services`,
      method:
        "Method: a proxy counts the requests, and the bytes of uncompressed JSON. " +
        "The baseline is the list of clients, which the leader reads in each round anyway.",
      columns: [
        { key: "what", heading: "Case" },
        { key: "found", heading: "Found" },
        { key: "requests", heading: "Requests" },
        { key: "kb", heading: "kB", digits: 3 },
        { key: "ratio", heading: "Ratio", digits: 3 },
      ],
      rows: await measureCases(new ImitatedCluster(servers, running.signal), flags),
    };
  } finally {
    running.abort();
    await run.remove();
  }
});
