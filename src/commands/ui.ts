import { mkdtempDisposableSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Flags } from "@oclif/core";
import { runUntilInterrupted, settingSources } from "../cli/command/daemon.js";
import { UsageError } from "../cli/command/failure.js";
import { PlainCommand } from "../cli/command/plain-command.js";
import { type TrustFlags, trustFlags } from "../cli/command/flags/flags.js";
import { openConsul, readerTrustFromFlags } from "../cli/sources/source.js";
import { printable } from "../cli/terminal/printable.js";
import { resolveViewerSettings } from "../settings.js";

export default class Ui extends PlainCommand {
  static override summary = "Serve the web UI on this computer, and print its address.";
  static override description =
    "The command reads the cluster from the Consul agent at CONSUL_HTTP_ADDR, and runs until Ctrl-C. " +
    "A Consul token with the role `reader` is enough. The command changes nothing in the cluster.\n\n" +
    "The charts of links begin up to five minutes before you start the command. Every user of this computer can open the page.";
  static override examples = this.examplesWith("", "--port 8080");
  static override enableJsonFlag = false;
  static override flags = {
    port: Flags.integer({ summary: "Port on 127.0.0.1. Default: any free port.", helpValue: "N", min: 0, max: 65_535 }),
    ...trustFlags({ helpGroup: "TRUST" }),
  };

  async run(): Promise<void> {
    const { port = 0, ...trust } = (await this.parse(Ui)).flags;
    const datacenter = await checkAccess(trust);
    const { runViewer } = await import("../main.js");
    const onOpen = (url: string) => this.log(`Web UI of ${printable(datacenter)}: ${url}\nCtrl-C stops the server.`);
    await runUntilInterrupted(async (signal) => {
      // Keys that were pinned in an earlier run would conflict with another cluster's nodes of the same names.
      using stateDir = mkdtempDisposableSync(join(tmpdir(), "hypercore-ui-"));
      const sources = settingSources({ ...trust, "state-dir": stateDir.path, "http-bind-addr": `127.0.0.1:${port}` });
      await runViewer(resolveViewerSettings(sources), onOpen, signal);
    });
  }
}

/**
 * Reads the cluster once, so that a wrong address, token or flag is an error in the terminal. Resolves with the
 * datacenter's name.
 */
async function checkAccess(flags: TrustFlags): Promise<string> {
  const { readCluster } = await import("../cli/sources/consul-reader.js");
  const trust = await readerTrustFromFlags(flags);
  const { consul, datacenter: wanted } = await openConsul(undefined);
  try {
    const { datacenter } = await consul.self();
    if (wanted !== undefined && wanted !== datacenter)
      throw new UsageError(
        `CONSUL_DATACENTER is ${wanted}, but the web UI can show only the agent's own datacenter, ${datacenter}. ` +
          `Set CONSUL_HTTP_ADDR to an agent in ${wanted}.`,
      );
    await readCluster(consul, { datacenter, trust });
    return datacenter;
  } finally {
    consul.close();
  }
}
