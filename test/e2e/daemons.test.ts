/** Runs each daemon as a process without agents, to test how it reports its version and how it handles SIGHUP. */
import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { builtProject, finished, plainEnvironment, startCli } from "../harness/built-cli.js";
import { eventually } from "../harness/cluster.js";
import { missing, testUnless } from "../harness/needs.js";
import { tempDir } from "../harness/temp-dir.js";

const { version } = JSON.parse(readFileSync(join(builtProject(), "package.json"), "utf8")) as { version: string };

const environment = () => ({
  CONSUL_HTTP_ADDR: "127.0.0.1:1",
  NOMAD_ADDR: "http://127.0.0.1:1",
  IBRL_GRPC_BIND_ADDR: "127.0.0.1:0",
  IBRL_HTTP_BIND_ADDR: "127.0.0.1:0",
  IBRL_STATE_DIR: join(tempDir("ibrl-daemon-"), "state"),
});

/** Starts the command on a new terminal, closes that terminal, repeats the signal as a shell does, and prints the exit code. */
const CLOSE_TERMINAL = `
import os, pty, signal, sys
pid, terminal = pty.fork()
if pid == 0:
    os.execv(sys.argv[1], sys.argv[1:])
seen = b""
while b" ready" not in seen:
    seen += os.read(terminal, 4096)
os.close(terminal)
os.kill(pid, signal.SIGHUP)
print(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
`;

describe.each(["sidecar", "controller"])("hypercore %s", (command) => {
  test("logs and exports its version, and continues after SIGHUP without a terminal", async () => {
    const daemon = startCli([command], environment());
    let log = "";
    daemon.stderr?.on("data", (data: Buffer) => (log += data.toString()));
    const ended = finished(daemon);
    try {
      await eventually(() => expect(log).toContain(`${command} ready`), { timeoutMs: 60_000 });
      expect(log.split("\n").find((line) => line.includes(`${command} ready`))).toContain(`"version":"${version}"`);
      daemon.kill("SIGHUP");
      await eventually(() => expect(log).toMatch(/"signal":"SIGHUP","msg":"ignoring the signal/));
      const metrics = await fetch(`http://${/"http":"(.+?)"/.exec(log)?.[1]}/metrics`);
      expect(await metrics.text()).toContain(`\nhypercore_ibrl_build_info{version="${version}"} 1\n`);
    } finally {
      daemon.kill("SIGTERM");
    }
    expect((await ended).code).toBe(0);
  });

  testUnless(missing("/usr/bin/python3"))("stops gracefully when its terminal closes", async () => {
    const args = ["-c", CLOSE_TERMINAL, process.execPath, join(builtProject(), "bin/run.js"), command];
    const { stdout } = await promisify(execFile)("/usr/bin/python3", args, { env: plainEnvironment(environment()) });
    expect(stdout).toBe("0\n");
  });
});
