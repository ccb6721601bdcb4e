/** Reads ranks from a real Nomad, and runs a job file with pasted blocks on it. */
import { execFileSync } from "node:child_process";
import type { NomadAgent } from "../../src/dev/agents/nomad-agent.js";
import type { LocalCluster } from "../../src/dev/local-cluster.js";
import { plainEnvironment } from "./built-cli.js";
import { eventually } from "./cluster.js";
import { ranksOf } from "./readers.js";

const nomadOf = (cluster: LocalCluster) => cluster.nodes[0]?.nomad as NomadAgent;

/** Returns one character for each node: the rank that Nomad's server shows, or "-". */
export async function shownRanks(cluster: LocalCluster, policy: string): Promise<string> {
  const nomad = nomadOf(cluster);
  const listed = await nomad.getJson<{ ID: string; Name: string }[]>("/v1/nodes");
  const clients = cluster.nodes.map(({ name }) => {
    const id = listed.find(({ Name }) => Name === name)?.ID;
    return nomad.getJson<{ Meta: Record<string, string> }>(`/v1/node/${id}`);
  });
  return ranksOf(await Promise.all(clients), policy);
}

export function waitForRanks(cluster: LocalCluster, policy: string, expected: string): Promise<void> {
  const attempt = async () => expect(await shownRanks(cluster, policy)).toBe(expected);
  return eventually(attempt, { timeoutMs: 240_000, everyMs: 1_000 });
}

/** Submits a job with `nomad job run`. A task that fails is rescheduled after five seconds. */
export function runJobFile(cluster: LocalCluster, name: string, count: number, blocks: string, script?: string) {
  const settings = 'update { max_parallel = 0 }\nrestart { attempts = 0 }\nreschedule { delay = "5s" }';
  submitJobFile(cluster, `job "${name}" {\n${blocks}\n${groupBlock("work", count, settings, script)}\n}`);
}

export function groupBlock(name: string, count: number, settings = "", script = "exec sleep 3600"): string {
  return `group "${name}" {
    count = ${count}
    ${settings}
    task "main" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "${script}"]
      }
      resources {
        cpu    = 20
        memory = 20
      }
    }
  }`;
}

export function submitJobFile(cluster: LocalCluster, input: string): void {
  const env = plainEnvironment({ NOMAD_ADDR: nomadOf(cluster).httpUrl });
  execFileSync(cluster.nomadBinary?.path ?? "", ["job", "run", "-detach", "-"], { input, env, stdio: "pipe" });
}

export function allocationsOf(cluster: LocalCluster, job: string) {
  return nomadOf(cluster).getJson<{ ID: string; NodeName: string; ClientStatus: string }[]>(
    `/v1/job/${job}/allocations`,
  );
}

/** Waits until the job has this many running copies, and returns their nodes in order. */
export function runningOn(cluster: LocalCluster, job: string, count: number): Promise<string[]> {
  const attempt = async () => {
    const running = (await allocationsOf(cluster, job)).filter(({ ClientStatus }) => ClientStatus === "running");
    expect(running).toHaveLength(count);
    return running.map(({ NodeName }) => NodeName).sort();
  };
  return eventually(attempt, { timeoutMs: 120_000, everyMs: 1_000 });
}
