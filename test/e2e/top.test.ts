/** Runs `cluster top` in a real terminal of 80 columns, and in a pipe. */
import { execFile } from "node:child_process";
import { join } from "node:path";
import { promisify } from "node:util";
import type { LocalCluster } from "../../src/dev/local-cluster.js";
import { projectRoot } from "../../src/runtime/project-root.js";
import { eventually, startTestCluster, stopTestCluster } from "../harness/cluster.js";
import { missing, testUnless } from "../harness/needs.js";

const run = promisify(execFile);
const PROGRAM = join(projectRoot(), "bin/run.js");
let cluster: LocalCluster;
let socket: string;
const tmux = async (...args: string[]): Promise<string> => (await run("tmux", ["-S", socket, ...args])).stdout;
const screen = () => tmux("capture-pane", "-p");
const press = (...keys: string[]) => tmux("send-keys", ...keys);

beforeAll(async () => {
  cluster = await startTestCluster();
  socket = join(cluster.folder, "tmux");
}, 60_000);
afterAll(async () => {
  await tmux("kill-server").catch(() => {});
  await stopTestCluster(cluster);
}, 60_000);

testUnless(missing("tmux"))(
  "cluster top: shows the status line first, responds to keys, and exits on q",
  async () => {
    const address = cluster.nodes[0]?.sidecar?.grpcAddr ?? "";
    await tmux(
      "-f",
      "/dev/null",
      "new-session",
      "-d",
      "-x",
      "80",
      "-y",
      "24",
      `${process.execPath} ${PROGRAM} cluster top --interval 1s --grpc-addr ${address}; echo ended; sleep 60`,
    );
    await eventually(async () => expect(await screen()).toMatch(/^All 3 links are good\.[\s\S]*^node-3 /m), {
      timeoutMs: 60_000,
    });
    expect((await screen()).trimEnd().split("\n").at(-1)).toBe(
      "↑↓ select  Enter why  Tab next  s sort  / filter  Esc back  q quit",
    );
    await press("l");
    await eventually(async () => expect(await screen()).toMatch(/^NODE +PEER +P50/m));
    await press("n", "Down", "Enter");
    await eventually(async () => expect(await screen()).toContain("Packet Loss:"));
    await press("Escape"); // A key sent right after Escape would be read as part of an escape sequence.
    await eventually(async () => expect(await screen()).not.toContain("Packet Loss:"));
    await press("/", "node-3", "Enter");
    await eventually(async () => expect(await screen()).not.toMatch(/^node-1 /m));
    await press("q");
    await eventually(async () => expect(await screen()).toMatch(/^ended$/m));
  },
  120_000,
);

test("cluster top: prints everything once if the output is not a terminal", async () => {
  const { stdout } = await run(process.execPath, [
    PROGRAM,
    "cluster",
    "top",
    "--grpc-addr",
    cluster.nodes[0]?.sidecar?.grpcAddr ?? "",
  ]);
  expect(stdout).toMatch(/^All 3 links are good\. /);
  expect(stdout).toMatch(/^node-1 +node-2 /m);
});

testUnless(missing("tmux"))(
  "cluster metrics --watch: replaces the good status while its reads fail",
  async () => {
    const sidecar = cluster.nodes[2]!.sidecar!;
    const command = `${process.execPath} ${PROGRAM} cluster metrics --watch --interval 1s --grpc-addr ${sidecar.grpcAddr}`;
    await tmux("-f", "/dev/null", "new-session", "-d", "-s", "watch", command);
    const shown = () => tmux("capture-pane", "-p", "-t", "watch");
    await eventually(async () => expect(await shown()).toContain("All 3 links are good."), { timeoutMs: 60_000 });
    await sidecar.stop();
    await eventually(async () => expect(await shown()).toMatch(/Showing the last known values[\s\S]*^node-1 /m));
    expect(await shown()).not.toContain("are good");
  },
  120_000,
);
