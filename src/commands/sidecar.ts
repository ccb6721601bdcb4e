import type { Interfaces } from "@oclif/core";
import { BaseCommand } from "../cli/command/base-command.js";
import { configFlag, runDaemon, settingFlags, settingSources } from "../cli/command/daemon.js";
import { copyFormerKey } from "../cli/identity/adopt-state.js";
import { prepareHandover, runWithHandover } from "../cli/identity/key-handover.js";
import { resolveSettings, type SettingName, SETTINGS } from "../settings.js";
import { RUN_AS_OWNER_ADVICE, StateError } from "../sidecar/disk/atomic-file.js";

export default class Sidecar extends BaseCommand {
  static override summary = "Run the sidecar next to this node's Consul agent.";
  static override description =
    "`hypercore install` runs a sidecar on each Nomad client for you. " +
    "To change a setting there, run `hypercore install --set NAME=VALUE`.\n\n" +
    "The sidecar measures this node's network and publishes the signed measurements through Consul. " +
    "It also verifies the records of the other nodes. " +
    "It serves a gRPC API, an HTTP API, the web UI and Prometheus metrics. It stops on SIGTERM or Ctrl-C.\n\n" +
    "Each setting can be a flag, an environment variable or a key in the JSON file of --config, in this order " +
    "of precedence. docs/reference/settings.md lists all settings.";
  static override examples = [
    "<%= config.bin %> sidecar",
    "<%= config.bin %> sidecar --beacon-price 0.02 --capability gpu",
    "CONSUL_HTTP_ADDR=unix:///run/consul.sock <%= config.bin %> sidecar --config /etc/hypercore-ibrl.json",
  ];
  /** --help shows only these flags, and `--help all` shows every flag (cli/command/help.ts). */
  static mainFlags: readonly SettingName[] = [
    "consul-http-addr",
    "consul-token-file",
    "state-dir",
    "advertise-addr",
    "probe-bind-addr",
    "http-bind-addr",
    "traffic-meter",
    "bandwidth-test-mb",
    "enable-placement",
    "log-level",
  ];
  static override flags: Interfaces.FlagInput = {
    config: configFlag,
    ...settingFlags(SETTINGS),
  };

  async run(): Promise<void> {
    const { flags } = await this.parse(Sidecar);
    const settingsOf = () => resolveSettings(settingSources(flags));
    const version = Sidecar.plugin?.version;
    await runDaemon(this, { name: "sidecar", version }, settingsOf, async (settings, logger, signal) => {
      const { runSidecar } = await import("../main.js");
      const run = (until: AbortSignal, more = {}) =>
        runSidecar(settings, logger, until, version, { copy: copyFormerKey, ...more });
      if (!settings.isNomadTask) return run(signal);
      const { stateDir } = settings;
      await runWithHandover(stateDir, signal, (until) =>
        run(until, { awaitKey: prepareHandover.bind(null, stateDir) }),
      ).catch(throwWithJobAdvice);
    });
  }
}

/** The usual advice for a state directory of another user names a command that a job does not install. */
function throwWithJobAdvice(error: unknown): never {
  if (error instanceof StateError && error.fix.startsWith(RUN_AS_OWNER_ADVICE))
    error.message = error.message.replace(error.fix, "The job's user must own the volume hypercore-ibrl-state.");
  throw error;
}
