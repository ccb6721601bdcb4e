/** Tests the status line on real agents. The web UI and every command must show the same, correct sentence. */
import { setTimeout as sleep } from "node:timers/promises";
import { statusLineOf } from "../../src/cli/faults/status-line.js";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import type { PageState } from "../../src/sidecar/view/live-state.js";
import { runCli } from "../harness/built-cli.js";
import { eventually, startTestCluster, stopTestCluster } from "../harness/cluster.js";

const WITHIN = { timeoutMs: 120_000, everyMs: 2_000 };
const TEST_TIMEOUT_MS = 200_000;

let cluster: LocalCluster;
beforeAll(async () => {
  cluster = await startTestCluster({ nodes: 5, servers: 3 });
}, 120_000);
afterAll(() => stopTestCluster(cluster), 60_000);

async function webUiState({ sidecar }: LocalNode): Promise<PageState> {
  const answer = await fetch(`http://${sidecar?.httpAddr ?? ""}/page/live`);
  const reader = (answer.body as ReadableStream<Uint8Array>).getReader();
  let text = "";
  while (!text.endsWith("\n\n")) text += Buffer.from((await reader.read()).value ?? []).toString();
  await reader.cancel();
  return JSON.parse(text.replace(/^data: /, "")) as PageState;
}

/** Returns the status line of each command, as the first node reports it. */
function statusLinesOfCommands(): Promise<string[]> {
  const [node] = cluster.nodes as [LocalNode];
  return Promise.all(
    ["metrics", "list", "links", "top"].map(async (command) => {
      const { stdout } = await runCli(["cluster", command, "--json", "--grpc-addr", node.sidecar?.grpcAddr ?? ""]);
      return (JSON.parse(stdout) as { verdict: { suspect: string } }).verdict.suspect;
    }),
  );
}
const expectStatusLine = (suspect: string) =>
  eventually(async () => {
    // The commands take far more CPU time than the web UI, so they run only once it shows the line.
    const { verdict, atMs } = await webUiState(cluster.nodes[0] as LocalNode);
    expect(statusLineOf(verdict, atMs).suspect).toBe(suspect);
    expect(await statusLinesOfCommands()).toEqual(Array(4).fill(suspect));
  }, WITHIN);
const kill = ({ sidecar, consul }: LocalNode) => [sidecar, consul].map((process) => process?.kill("SIGKILL"));
const strictExitCode = async () =>
  (await runCli(["cluster", "top", "--strict", "--grpc-addr", cluster.nodes[0]?.sidecar?.grpcAddr ?? ""])).code;

test(
  "status line: is never bad while a new cluster starts, and ends as good",
  async () => {
    const looks = new Set<string>();
    await eventually(async () => {
      const { verdict, atMs } = await webUiState(cluster.nodes[0] as LocalNode);
      looks.add(statusLineOf(verdict, atMs).look);
      expect(verdict.state).toBe("good");
    }, WITHIN);
    expect(looks).not.toContain("bad");
    await expectStatusLine("All 10 links are good.");
    expect(await strictExitCode()).toBe(0);
  },
  TEST_TIMEOUT_MS,
);

test(
  "status line: blames a paused Consul agent and not its sidecar, which still replies to probes",
  async () => {
    const [asked, , , fourth] = cluster.nodes as [LocalNode, LocalNode, LocalNode, LocalNode];
    const looks = new Set<string>();
    const pollFor = async (seconds: number) => {
      for (let i = 0; i < seconds; i += 1, await sleep(1_000)) {
        const { verdict, atMs } = await webUiState(asked);
        looks.add(statusLineOf(verdict, atMs).suspect);
      }
    };
    fourth.consul?.kill("SIGSTOP");
    await pollFor(20);
    fourth.consul?.kill("SIGCONT");
    await pollFor(30);
    await expectStatusLine("All 10 links are good.");
    expect([...looks]).toContain("The Consul agent on node-4 is running, but does not respond.");
    expect([...looks]).not.toContain("The sidecar on node-4 is down.");
  },
  TEST_TIMEOUT_MS,
);

test(
  "status line: names a dead node, except while an operator has marked it as known",
  async () => {
    const [{ consul }, , , , last] = cluster.nodes as LocalNode[] as [LocalNode, ...LocalNode[]];
    kill(last as LocalNode);
    await expectStatusLine("node-5 is down.");
    expect(await strictExitCode()).toBe(3);
    const put = (path: string, body: string) => consul.request(path, { method: "PUT", body });
    await put("/v1/kv/ibrl/v1/nodes/node-5/known", new Date(Date.now() + 3_600_000).toISOString());
    await expectStatusLine("All 6 links are good.");
    await put("/v1/kv/ibrl/v1/nodes/node-5/known", new Date(Date.now() - 1_000).toISOString());
    await expectStatusLine("node-5 is down.");
  },
  2 * TEST_TIMEOUT_MS,
);

test(
  "status line: reports the dead nodes and Consul if two of three servers die",
  async () => {
    for (const node of cluster.nodes.slice(1, 3)) kill(node);
    await expectStatusLine("Three nodes and Consul do not answer.");
    expect(await strictExitCode()).toBe(3);
  },
  TEST_TIMEOUT_MS,
);
