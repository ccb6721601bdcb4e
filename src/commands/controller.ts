import type { Interfaces } from "@oclif/core";
import { BaseCommand } from "../cli/command/base-command.js";
import { configFlag, runDaemon, settingFlags, settingSources } from "../cli/command/daemon.js";
import { appliesToController, resolveControllerSettings, type SettingName, SETTINGS } from "../settings.js";

const nodeFlags = Object.entries(settingFlags(SETTINGS.filter((spec) => !appliesToController(spec))));

export default class Controller extends BaseCommand {
  static override summary = "Rank Nomad's clients and move workloads, without being a node's sidecar.";
  static override description =
    "A controller does what a sidecar with --enable-placement does as the placement leader, and shares the leader's " +
    "lock with such sidecars. It neither probes nor publishes, so Nomad can run it on any client. " +
    "It stops on SIGTERM or Ctrl-C, and hands the lock over.\n\n" +
    "It takes the settings of `hypercore sidecar`, and ignores those that concern only a node. " +
    "Unlike a sidecar, it listens on free loopback ports by default, and its default state directory ends in -controller.";
  static override examples = ["<%= config.bin %> controller --nomad-policies 'cost-optimized,*'"];
  static mainFlags: readonly SettingName[] = [
    "nomad-policies",
    "nomad-eligibility",
    "consul-http-addr",
    "consul-token-file",
    "nomad-addr",
    "log-level",
  ];
  static override flags: Interfaces.FlagInput = {
    config: configFlag,
    ...settingFlags(SETTINGS.filter(appliesToController)),
    ...Object.fromEntries(nodeFlags.map(([name, flag]) => [name, { ...flag, hidden: true }])),
  };

  async run(): Promise<void> {
    const { flags } = await this.parse(Controller);
    const settingsOf = () => resolveControllerSettings(settingSources(flags));
    await runDaemon(this, "controller", settingsOf, async (settings, logger, signal) => {
      const { runController } = await import("../main.js");
      await runController(settings, logger, signal, Controller.plugin?.version);
    });
  }
}
