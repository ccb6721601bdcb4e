import type { Interfaces } from "@oclif/core";
import { BaseCommand } from "../cli/command/base-command.js";
import { configFlag, runDaemon, settingFlags, settingSources } from "../cli/command/daemon.js";
import { appliesToController, resolveControllerSettings, type SettingName, SETTINGS } from "../settings.js";

const nodeFlags = Object.entries(settingFlags(SETTINGS.filter((spec) => !appliesToController(spec))));
/** The help of the settings whose default differs from a sidecar's. */
const OWN_HELP: Readonly<Record<string, { help: string } | { default: string }>> = {
  "state-dir": { help: "Directory for the controller's state. Default: that of a sidecar, followed by -controller." },
  "grpc-bind-addr": { default: "a free port on 127.0.0.1" },
  "http-bind-addr": { default: "a free port on 127.0.0.1" },
};

export default class Controller extends BaseCommand {
  static override summary = "Run a controller, which ranks Nomad's clients and moves allocations.";
  static override description =
    "`hypercore install` runs the controllers for you, as a Nomad job. " +
    "To change a setting there, run `hypercore install --set NAME=VALUE`.\n\n" +
    "One controller at a time is the placement leader, and the others wait to take over. " +
    "A controller measures nothing itself, so it can run on any host. " +
    "On SIGTERM or Ctrl-C, the controller hands over the leadership and stops.\n\n" +
    "A controller accepts the settings of `hypercore sidecar`, and ignores the settings that concern only a " +
    "node. " +
    "By default, a controller listens on free loopback ports, and its state directory ends in -controller.";
  static override examples = ["<%= config.bin %> controller --nomad-policies 'cost-optimized,*'"];
  static mainFlags: readonly SettingName[] = [
    "nomad-policies",
    "nomad-eligibility",
    "rebalance",
    "consul-http-addr",
    "consul-token-file",
    "nomad-addr",
    "log-level",
  ];
  static override flags: Interfaces.FlagInput = {
    config: configFlag,
    ...settingFlags(SETTINGS.filter(appliesToController).map((spec) => ({ ...spec, ...OWN_HELP[spec.name] }))),
    ...Object.fromEntries(nodeFlags.map(([name, flag]) => [name, { ...flag, hidden: true }])),
  };

  async run(): Promise<void> {
    const { flags } = await this.parse(Controller);
    const settingsOf = () => resolveControllerSettings(settingSources(flags));
    const version = Controller.plugin?.version;
    await runDaemon(this, { name: "controller", version }, settingsOf, async (settings, logger, signal) => {
      const { runController } = await import("../main.js");
      await runController(settings, logger, signal, version);
    });
  }
}
