/** Runs dnsmasq on a lab's first node, with one name whose address a test changes. */
import { existsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { ManagedProcess } from "../../src/dev/agents/managed-process.js";
import type { Program } from "../../src/dev/binaries/program.js";
import type { Namespace } from "./netns.js";

const DNSMASQ = "/usr/sbin/dnsmasq";
const FIRST_NODE_ADDRESS = "10.77.0.1";

export const whyNoDnsmasq = existsSync(DNSMASQ) ? null : "needs the Debian package dnsmasq-base";

export class LabDns {
  #server: ManagedProcess | undefined;

  constructor(
    readonly name: string,
    private readonly directory: string,
  ) {}

  /** Returns a Nomad that uses this server. Only its agents and their tasks see the name, as in a private network. */
  resolverFor(nomad: Program): Program {
    const [path, config] = [join(this.directory, "nomad"), join(this.directory, "resolv.conf")];
    writeFileSync(config, `nameserver ${FIRST_NODE_ADDRESS}\n`);
    const script = `exec unshare -m sh -c 'mount --bind ${config} /etc/resolv.conf && exec "$0" "$@"' ${nomad.path} "$@"`;
    writeFileSync(path, `#!/bin/sh\n${script}\n`, { mode: 0o755 });
    return { ...nomad, path };
  }

  /** The first call starts the server, which ends with its namespace. */
  async answerWith(address: string, firstNode: Namespace): Promise<void> {
    const hosts = join(this.directory, "hosts");
    writeFileSync(hosts, `${address} ${this.name}\n`);
    this.#server?.kill("SIGHUP");
    const flags = ["--no-daemon", "--conf-file=", "--no-resolv", "--no-hosts", "--local=/#/", "--local-ttl=5"];
    this.#server ??= await firstNode.start("dnsmasq", DNSMASQ, ...flags, `--addn-hosts=${hosts}`);
  }
}
