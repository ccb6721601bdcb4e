/** Provides a web job that follows a policy, and a client that keeps sending requests to such jobs. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { ManagedProcess } from "../../src/dev/agents/managed-process.js";
import { projectRoot } from "../../src/runtime/project-root.js";
import type { JobLab } from "./job-lab.js";
import { FOLLOW_ANYWHERE, taskBlock } from "./zoned-lab.js";

export interface WebJob {
  /** The name of the job, of its group and of its service. */
  name: string;
  count: number;
  provider: string;
  maxPerNode?: number;
  /** True if the job has the default blocks of `policy render`, and nothing else keeps a pair apart. */
  hasSpread?: boolean;
  startsInS?: number;
  memoryMb?: number;
}

export async function runWebJob(lab: JobLab, policy: string, job: WebJob): Promise<void> {
  const blocks = await lab.run(`hypercore policy render ${policy}${job.hasSpread ? "" : " --no-spread"}`);
  await runWebJobWith(lab, `${blocks}\n${FOLLOW_ANYWHERE}`, job);
}

/** An allocation passes its check while its task's directory has the file `healthy`. */
export async function runWebJobWith(
  lab: JobLab,
  blocks: string,
  { name, count, provider, maxPerNode, hasSpread, startsInS = 0, memoryMb = 64 }: WebJob,
): Promise<void> {
  const nodeLimit = `constraint {
    distinct_property = "\${node.unique.id}"
    value             = "${maxPerNode}"
  }`;
  const serve = "cd local && touch healthy && exec /usr/bin/python3 -m http.server $NOMAD_PORT_http 2> /dev/null";
  const job = `job "${name}" {
    ${blocks}
    group "${name}" {
      count          = ${count}
      shutdown_delay = "10s"
      ${count === 2 && !hasSpread ? "constraint { distinct_hosts = true }" : ""}
      ${maxPerNode === undefined ? "" : nodeLimit}
      network {
        port "http" {}
      }
      service {
        name     = "${name}"
        provider = "${provider}"
        port     = "http"
        check {
          name     = "ready"
          type     = "http"
          path     = "/healthy"
          interval = "3s"
          timeout  = "3s"
        }
      }
      ${taskBlock(["/bin/sh", "-c", `sleep ${startsInS} && ${serve}`], { cpu: 100, memory: memoryMb })}
    }
  }`;
  writeFileSync(join(lab.folder.path, "job.nomad.hcl"), job);
  await lab.run("nomad job run -detach job.nomad.hcl");
}

/** Runs service-caller.py on the first node. Each outcome is a line that ends in " ok" or names the error. */
export async function startCaller(lab: JobLab, jobs: readonly Pick<WebJob, "name">[], callsPerS = 5) {
  const script = join(projectRoot(), "test/harness/service-caller.py");
  const [command = "", ...args] = [...lab.space(0).prefix, "/usr/bin/python3", script, ...jobs.map(({ name }) => name)];
  const logFile = join(lab.folder.path, "caller.log");
  const caller = new ManagedProcess({
    name: "caller",
    command,
    args,
    env: { ...lab.env, CALLS_PER_S: String(callsPerS) },
    cwd: "/",
    logFile,
    run: lab.folder,
  });
  await caller.start();
  return {
    outcomes: () => readFileSync(logFile, "utf8").split("\n").slice(0, -1),
    stop: () => caller.stop(),
  };
}

export type Caller = Awaited<ReturnType<typeof startCaller>>;
