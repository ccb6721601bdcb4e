/**
 * Times a gRPC `List` of many nodes that have not changed since the last call. The baseline is one encoding of the same
 * message. It then times many concurrent callers, each on its own connection. Last, it times the commands that list
 * nodes, as whole processes, for each cluster size in `--sizes`.
 */
import { spawn } from "node:child_process";
import { createPublicKey, verify } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Client, credentials } from "@grpc/grpc-js";
import { pino } from "pino";
import { ClusterCache } from "../src/beacon/quality/cluster-cache.js";
import type { NodeView } from "../src/beacon/trust/node-view.js";
import { workloadApi } from "../src/features/pinned-workloads/api/calls.js";
import { cluster } from "../src/proto/messages.js";
import { buildListResponse } from "../src/api/messages/contract.js";
import { ClusterServiceDefinition } from "../src/api/messages/service-definition.js";
import { GrpcApi } from "../src/api/server/grpc-server.js";
import { projectRoot } from "../src/runtime/project-root.js";
import { PlacementError } from "../src/features/placement/placement-error.js";
import { linkedView } from "../test/harness/links.js";
import { fullView } from "../test/harness/node-views.js";
import { identity, verifiedBeacon } from "../test/harness/records.js";
import { someGuard } from "../test/harness/some-guard.js";
import { someWorkloads } from "../test/harness/some-workloads.js";
import { linksIn } from "./linked-nodes.js";
import { median, quantile, type Report, runBench } from "./report.js";

const { List } = ClusterServiceDefinition;
const { NodesStateResponse } = cluster.services.api;
/** The limits are raised because the server would otherwise refuse so many calls from one address. */
const limits = { open: 1_000, openPerClient: 1_000, perS: 1e6, burst: 1e6 };
const DEFAULTS = {
  nodes: 1_000,
  rounds: 30,
  callers: 50,
  runs: 11,
  commands: "metrics,links,list",
  sizes: "10,100,1000",
};

await runBench(DEFAULTS, async ({ nodes, rounds, callers, runs, commands, sizes }) => {
  const views: NodeView[] = Array.from({ length: nodes }, (_, i) =>
    fullView({ name: `node-${String(i)}`, key: 1 + (i % 200) }),
  );
  const api = serverOf(views);
  const { host, port } = await api.start();
  const message = buildListResponse(views);
  const clients = Array.from(
    { length: callers },
    () =>
      new Client(`${host}:${String(port)}`, credentials.createInsecure(), {
        "grpc.use_local_subchannel_pool": 1,
        "grpc.max_receive_message_length": -1,
      }),
  );
  const call = async (client: Client) => {
    const fromMs = performance.now();
    const bytes = await listResponseBytes(client);
    return { ms: performance.now() - fromMs, bytes };
  };
  try {
    const { bytes } = (await Promise.all(clients.map(call)))[0] ?? { bytes: 0 };
    const [encodes, alone]: [number[], number[]] = [[], []];
    for (let round = 0; round < rounds; round += 1) {
      const fromMs = performance.now();
      NodesStateResponse.encode(message).finish();
      encodes.push(performance.now() - fromMs);
      if (clients[0] !== undefined) alone.push((await call(clients[0])).ms);
    }
    const together: number[] = [];
    for (let round = 0; round < rounds; round += 1)
      together.push(...(await Promise.all(clients.map(call))).map(({ ms }) => ms));
    const baseline = median(encodes);
    const row = (what: string, times: readonly number[]) => ({
      what,
      ms: median(times),
      p99: quantile(times, 0.99),
      ratio: median(times) / baseline,
      bytes,
    });
    const report: Report = {
      title: `A list of ${String(nodes)} nodes over gRPC`,
      method:
        `Method: ${String(rounds)} rounds. One encoding of the whole message, then one call; afterwards ${String(callers)} calls at once in each round.\n` +
        "Server and callers share one process. A call ends when its last byte is there; nobody decodes it. The ratio is to the encoding.\n" +
        `Commands: whole processes that print to a pipe, ${String(runs)} times each. The ratio is to \`node -e 0\` just after, and one call of\n` +
        "node:crypto's verify for each signature of the nodes.",
      columns: [
        { key: "what", heading: "What" },
        { key: "ms", heading: "Median ms", digits: 1 },
        { key: "p99", heading: "p99 ms", digits: 1 },
        { key: "ratio", heading: "Ratio", digits: 2 },
        { key: "bytes", heading: "Bytes" },
      ],
      rows: [
        row("encode once", encodes),
        row("one call", alone),
        row(`${String(callers)} calls at once`, together),
        ...(await commandRows(commands.split(","), sizes.split(",").map(Number), runs)),
      ],
    };
    return report;
  } finally {
    for (const client of clients) client.close();
    await api.close(0);
  }
});

function serverOf(views: readonly NodeView[]): GrpcApi {
  return new GrpcApi({
    bind: { host: "127.0.0.1", port: 0 },
    insecureBind: false,
    guard: someGuard(),
    // The server behaves like a sidecar without Nomad.
    calls: [
      workloadApi(someWorkloads({ status: () => Promise.reject(new PlacementError("unavailable", "no Nomad")) })),
    ],
    logger: pino({ level: "silent" }),
    // Like a sidecar, it computes the reputations again only if a record has changed.
    reader: { list: async () => [...views], cache: new ClusterCache() },
    limits,
  });
}

async function commandRows(
  commands: readonly string[],
  sizes: readonly number[],
  runs: number,
): Promise<Report["rows"]> {
  const cache = mkdtempSync(join(tmpdir(), "hypercore-listings-"));
  const rows: Report["rows"][number][] = [];
  try {
    for (const size of sizes) {
      const views = linkedNodes(size);
      const api = serverOf(views);
      const { host, port } = await api.start();
      const { NODE_EXTRA_CA_CERTS: _, ...inherited } = process.env; // Node would read that file at every start.
      const env = { ...inherited, IBRL_GRPC_ADDR: `${host}:${String(port)}`, XDG_CACHE_HOME: cache };
      for (const command of commands) {
        const args = [join(projectRoot(), "bin/run.js"), "cluster", command];
        await timed(args, env); // This run fills V8's compile cache.
        const times: number[] = [];
        const ratios: number[] = [];
        let bytes = 0;
        for (let run = 0; run < runs; run += 1) {
          const whole = await timed(args, env);
          const bare = await timed(["-e", "0"], env);
          times.push(whole.ms);
          ratios.push(whole.ms / (bare.ms + bareVerifyMs(views)));
          bytes = whole.bytes;
        }
        const what = `hypercore cluster ${command}, ${String(size)} nodes`;
        rows.push({ what, ms: median(times), p99: quantile(times, 0.99), ratio: median(ratios), bytes });
      }
      await api.close(0);
    }
  } finally {
    rmSync(cache, { recursive: true, force: true });
  }
  return rows;
}

async function timed(args: readonly string[], env: NodeJS.ProcessEnv): Promise<{ ms: number; bytes: number }> {
  const fromMs = performance.now();
  const child = spawn(process.execPath, args, { env, stdio: ["ignore", "pipe", "inherit"] });
  let bytes = 0;
  child.stdout.on("data", (chunk: Buffer) => (bytes += chunk.length));
  const [code] = (await once(child, "close")) as [number | null];
  if (code !== 0) throw new Error(`${args.join(" ")} ended with ${String(code)}`);
  return { ms: performance.now() - fromMs, bytes };
}

function bareVerifyMs(views: readonly NodeView[]): number {
  const signed = views.flatMap(({ beacon, state }) => [beacon, state].filter((record) => record !== undefined));
  const ready = signed.map(({ key, sealed, signature }) => {
    const x = Buffer.from(key.bytes).toString("base64url");
    return { sealed, signature, key: createPublicKey({ key: { kty: "OKP", crv: "Ed25519", x }, format: "jwk" }) };
  });
  const fromMs = performance.now();
  for (const { sealed, signature, key } of ready) verify(null, sealed, key, signature);
  return performance.now() - fromMs;
}

function linkedNodes(count: number): NodeView[] {
  const [issuedAtMs, linksOf] = [Date.now(), linksIn(count)];
  return Array.from({ length: count }, (_, i) => {
    const header = { node: `node-${String(i + 1)}`, issuedAtMs, validityMs: 3_600_000 };
    return linkedView(i + 1, linksOf(i + 1, issuedAtMs), header, { beacon: verifiedBeacon(header, identity(i + 1)) });
  });
}

function listResponseBytes(client: Client): Promise<number> {
  return new Promise((resolve, reject) => {
    client.makeUnaryRequest(
      List.path,
      List.requestSerialize,
      (bytes: Buffer) => bytes.length,
      {},
      (error, length) => (error === null ? resolve(length ?? 0) : reject(error)),
    );
  });
}
