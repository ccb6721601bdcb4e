import { join } from "node:path";
import { Flags } from "@oclif/core";
import { BaseCommand } from "../../cli/command/base-command.js";
import { defaultStateDir } from "../../runtime/settings/settings.js";
import { resolveSettings, SETTINGS } from "../../settings.js";
import { runDaemon, settingFlags } from "../../cli/command/daemon.js";
import { repeatable } from "../../cli/command/flags/flags.js";

/** The federation server accepts these sidecar settings too. */
const SHARED_SETTING_NAMES: ReadonlySet<string> = new Set([
  "insecure-bind",
  "tls-cert-file",
  "tls-key-file",
  "tls-client-ca-file",
  "tls-ports",
  "operator-key",
  "log-level",
  "log-format",
]);

export default class BeaconServe extends BaseCommand {
  static override summary = "Run a federation server, through which clusters see each other's nodes.";
  static override description =
    "The server stores its data in the local Consul cluster. " +
    "Its Consul token needs the ACL policy from `<%= config.bin %> acl render --role network`. " +
    "The server stops on SIGTERM or Ctrl-C.\n\n" +
    "To admit a cluster, pass its signed allow-list to --admit. " +
    "`<%= config.bin %> trust allow` writes that list as FILE.list. " +
    "The server applies changes to these files within seconds. See docs/how-to/connect-clusters.md for the steps.";
  static override examples = [
    "<%= config.bin %> <%= command.id %> --admit dc1.pem.list --admit dc2.pem.list --operator-key dc1.pem.pub --operator-key dc2.pem.pub",
  ];
  static override flags = {
    "state-dir": Flags.string({
      summary:
        "Directory for the federation's key (mode 0700). Default: beacon-network in the sidecar's default state directory.",
      helpValue: "DIR",
    }),
    admit: Flags.string({
      summary: "Signed allow-list of a member cluster. Repeatable.",
      helpValue: "FILE",
      ...repeatable,
      required: true,
    }),
    "grpc-bind-addr": Flags.string({
      summary: "Address of the gRPC server.",
      default: "127.0.0.1:8010",
      helpValue: "HOST:PORT",
    }),
    "http-bind-addr": Flags.string({
      summary: "Address of the HTTP server, which serves /list, /metrics, /healthz and /readyz.",
      default: "127.0.0.1:8011",
      helpValue: "HOST:PORT",
    }),
    ...settingFlags(SETTINGS.filter(({ name, group }) => SHARED_SETTING_NAMES.has(name) || group === "Consul")),
  };

  async run(): Promise<void> {
    const { flags } = await this.parse(BeaconServe);
    const { admit, json: _, ...given } = flags as Record<string, string> & { admit: string[]; json?: unknown };
    const isRoot = process.geteuid?.() === 0;
    const settingsOf = () => ({
      ...resolveSettings({
        flags: { "state-dir": join(defaultStateDir(isRoot), "beacon-network"), ...given },
        env: process.env,
        hostname: "",
        isRoot,
      }),
      admit,
    });
    const version = this.ctor.plugin?.version;
    await runDaemon(this, { name: "federation", version }, settingsOf, async (...running) =>
      (await import("../../features/federation/main.js")).runFederationServer(...running, version),
    );
  }
}
