/** Runs `hypercore install` and `uninstall` in the shell of a Journey, and reads what they have left in both agents. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { eventually } from "./cluster.js";
import { printedBlock, printedCommands } from "./how-to-pages.js";
import { Journey, WAIT } from "./journey.js";
import { ranksOf } from "./readers.js";

export const fromInstallPage = (text: string) => printedCommands("install-as-nomad-job.md", text);

/** The cluster's Consul asks for a client certificate if it is secured. */
export const CERTIFICATE_FLAGS = "--client-consul-cert client.pem --client-consul-key client-key.pem";

/** Returns the manual's configuration of a Nomad agent that allows the traffic meter. */
export function allowingMeter() {
  const manual = printedBlock("report-traffic.md", "hcl", "allow_caps = [");
  const allow_caps: unknown = JSON.parse(/allow_caps = (\[.*?\])/s.exec(manual)?.[1] ?? "");
  return { plugin: [{ exec: [{ config: [{ allow_caps }] }] }] };
}

export class InstallLab extends Journey {
  /** Returns what the command has printed to both streams. Throws if it fails. */
  install(flags = ""): Promise<string> {
    return this.run(`hypercore install --yes ${flags} 2>&1`);
  }

  /** Kills an install as soon as it prints this text. */
  async interruptInstall(text: string, flags: string): Promise<void> {
    await this.run(
      `hypercore install --yes ${flags} > interrupted.log 2>&1 &`,
      `timeout 300 grep -q "${text}" < <(tail -F -n +1 --pid $! interrupted.log)`,
      "kill -KILL %1; rm interrupted.log",
    );
  }

  /** Returns the message of a command that must exit with 1, on one line. */
  async refusal(command: string): Promise<string> {
    const { code, stdout } = await this.attempt(`hypercore ${command} --yes --json`);
    expect(code).toBe(1);
    return (JSON.parse(stdout) as { error: { message: string } }).error.message.replaceAll("\n", " ");
  }

  /** Names every job, variable, volume, ACL policy, token, catalog entry and key that an install could add. */
  async inventory(): Promise<string[]> {
    const nomad = (path: string, field: string) =>
      `nomad operator api '/v1/${path}' < /dev/null | jq -r '.[]? | "${path} \\(.${field})"'`;
    const withAcls = [
      nomad("acl/policies", "Name"),
      nomad("acl/tokens", "AccessorID"),
      `consul acl policy list -format json | jq -r '.[] | "policy \\(.Name)"'`,
      `consul acl token list -format json | jq -r '.[] | "token \\(.AccessorID)"'`,
    ];
    const lines = await this.run(
      nomad("jobs", "ID"),
      nomad("vars", "Path"),
      `${nomad("volumes?type=host", "Name")} || true`,
      ...("NOMAD_TOKEN" in this.env ? withAcls : []),
      "consul catalog nodes | cut -d ' ' -f 1; consul catalog services; consul kv get -keys ibrl/",
    );
    return lines.split("\n").sort();
  }

  /** Returns each client's rank by the policy, or "-", in the order of the nodes. */
  async ranks(policy: string): Promise<string> {
    const clients = await this.readNomad<{ ID: string; Name: string; Status: string }[]>("/v1/nodes");
    const ready = clients.filter(({ Status }) => Status === "ready").sort((a, b) => a.Name.localeCompare(b.Name));
    const nodes = await Promise.all(
      ready.map(({ ID }) => this.readNomad<{ Meta: Record<string, string> }>(`/v1/node/${ID}`)),
    );
    return ranksOf(nodes, policy);
  }

  expectRanks(policy: string, ranks: string): Promise<void> {
    return eventually(async () => expect(await this.ranks(policy)).toBe(ranks), WAIT);
  }

  async sidecarIds(): Promise<string[]> {
    return (await this.running("sidecar")).map(({ ID }) => ID);
  }

  /** Pastes the output of `policy render` into a job, and runs it. */
  async runSteeredJob(name: string, policy: string, count: number, command = "hypercore"): Promise<void> {
    const task = 'task "main" {\ndriver = "exec"\nconfig {\ncommand = "/usr/bin/sleep"\nargs = ["86400"]\n}\n}';
    const blocks = await this.run(`${command} policy render ${policy} --count ${count}`);
    const job = `job "${name}" {\n${blocks}group "${name}" {\ncount = ${count}\n${task}\n}\n}\n`;
    writeFileSync(join(this.folder.path, `${name}.nomad.hcl`), job);
    await this.run(`nomad job run -detach ${name}.nomad.hcl`);
  }
}
