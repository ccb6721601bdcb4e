/**
 * Times `cluster explain` through a sidecar, with --consul, and with only Nomad, on real servers with imitated clients.
 * Run it like nomad-load.ts: as root with `unshare -n`, and with Nomad 1.11 in NOMAD_BIN.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { findBinary } from "../src/dev/binaries/binaries.js";
import { childController } from "../src/runtime/child-signal.js";
import { builtProject, runCli } from "../test/harness/built-cli.js";
import { quiet, testRunFolder } from "../test/harness/cluster.js";
import { removeGroups } from "../test/harness/control-groups.js";
import { freePort } from "../test/harness/free-port.js";
import { ImitatedCluster } from "./nomad-load/cluster.js";
import { CountingProxy } from "./nomad-load/counting-proxy.js";
import { Daemon } from "./nomad-load/daemon.js";
import { POLICY, SERVICE_COUNT, serviceJob } from "./nomad-load/jobs.js";
import { prepareNamespace, startServers } from "./nomad-load/servers.js";
import { type Report, runBench } from "./report.js";

const DEFAULTS = { nodes: 300, jobs: 100, others: 0, rounds: 5 };
/** After this time, the sidecar has dropped the lists that it shares among requests. */
const REST_MS = 11_000;

type Daemons = readonly [leader: Daemon, sidecar: Daemon];

async function timeRounds(cluster: ImitatedCluster, [leader, sidecar]: Daemons, flags: typeof DEFAULTS) {
  const { consul, nomad } = cluster.servers;
  const ofCommand = new CountingProxy(nomad, {});
  const env = {
    CONSUL_HTTP_ADDR: `${consul.host}:${consul.port}`,
    NOMAD_ADDR: await ofCommand.listen(),
  };
  const grpcAddress = `127.0.0.1:${await freePort()}`;
  await cluster.addClients(flags.nodes);
  await cluster.startPublishing();
  await cluster.moveDatabase("a");
  await leader.start(builtProject(), "controller", ["--nomad-policies=*"]);
  const putPolicy = () => runCli(["policy", "put", POLICY, "--near", "db", "--consul"], env);
  await cluster.until("the ranks", async () => (await putPolicy()).code === 0);
  await sidecar.start(builtProject(), "sidecar", [`--grpc-bind-addr=${grpcAddress}`]);
  for (let i = 0; i < flags.jobs; i++) await cluster.submit(serviceJob(`following-${i}`, "following"));
  for (let i = 0; i < flags.others; i++) await cluster.submit(serviceJob(`other-${i}`, "service"));
  const countHealthy = () => cluster.countHealthy("following") + cluster.countHealthy("service");
  await cluster.until("healthy jobs", () => countHealthy() === (flags.jobs + flags.others) * SERVICE_COUNT);

  const secondsOf = async (source: string[], variables: Record<string, string> = env) => {
    ofCommand.tallies.clear();
    const startedAtMs = performance.now();
    const { code, stdout, stderr } = await runCli(["cluster", "explain", ...source], variables);
    const listed = stdout.match(/^(following|other)-\d+ (?!.*blocked)/gm)?.length;
    if (code !== 0 || listed !== flags.jobs + flags.others)
      throw new Error(`Jobs are missing or blocked:\n${stdout}${stderr}`);
    return (performance.now() - startedAtMs) / 1_000;
  };
  const rows = [];
  for (let round = 1; round <= flags.rounds; round++) {
    await sleep(REST_MS);
    const nomadS = await secondsOf([], { NOMAD_ADDR: env.NOMAD_ADDR });
    const nomadRequests = ofCommand.total().requests;
    const consulS = await secondsOf(["--consul"]);
    const consulRequests = ofCommand.total().requests;
    sidecar.resetCounts();
    const sidecarS = await secondsOf(["--grpc-addr", grpcAddress]);
    const lists = sidecar.nomad.tallies.get("/v1/nodes")?.requests ?? 0;
    const { requests, bytes } = sidecar.nomad.total();
    const ofDirect = { nomadS, nomadRequests, consulS, consulRequests };
    rows.push({ round, ...ofDirect, sidecarS, ratio: sidecarS / consulS, lists, requests, mb: bytes / 1e6 });
  }
  return rows;
}

async function measure(flags: typeof DEFAULTS, signal: AbortSignal): Promise<Report> {
  prepareNamespace();
  const consul = await findBinary("consul", { env: process.env, progress: quiet });
  const nomad = await findBinary("nomad", { env: process.env, progress: quiet });
  const run = testRunFolder();
  const running = childController(signal);
  const servers = await startServers("127.0.0.1", { consul: consul.path, nomad: nomad.path }, run);
  const cluster = new ImitatedCluster(servers, running.signal);
  const daemons = [new Daemon("leader", cluster, run), new Daemon("sidecar", cluster, run)] as const;
  try {
    return {
      title: `cluster explain on Nomad ${nomad.version}: ${flags.nodes} nodes, ${flags.jobs} following jobs, ${flags.others} others`,
      method:
        "Method: each round runs the command with only Nomad, with --consul, and through a sidecar, which is cold at first.\n" +
        "The last three columns count what the sidecar asks of Nomad meanwhile.",
      columns: [
        { key: "round", heading: "Round" },
        { key: "nomadS", heading: "Only Nomad, s", digits: 1 },
        { key: "nomadRequests", heading: "Its requests" },
        { key: "consulS", heading: "--consul, s", digits: 1 },
        { key: "consulRequests", heading: "Its requests to Nomad" },
        { key: "sidecarS", heading: "Sidecar, s", digits: 1 },
        { key: "ratio", heading: "Ratio", digits: 2 },
        { key: "lists", heading: "Lists of nodes" },
        { key: "requests", heading: "Requests" },
        { key: "mb", heading: "MB", digits: 1 },
      ],
      rows: await timeRounds(cluster, daemons, flags),
    };
  } finally {
    running.abort();
    await run.endProcesses();
    for (const { controlGroup } of daemons) await removeGroups(controlGroup);
    await run.remove();
  }
}

await runBench(DEFAULTS, measure);
