import { Flags } from "@oclif/core";
import { runUntilInterrupted, watch } from "../../cli/command/daemon.js";
import { describeFailure } from "../../cli/command/failure.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { nomadSettingsOfShell } from "../../cli/install/volumes/nomad-settings.js";
import { repeatable } from "../../cli/command/flags/flags.js";
import { createStateVolumes, type VolumeChanges, waitUntilReady } from "../../cli/install/volumes/state-volumes.js";
import { SidecarRestorer } from "../../cli/install/volumes/sidecar-restorer.js";
import { pluralize } from "../../cli/terminal/format-values.js";
import { printable } from "../../cli/terminal/printable.js";
import { systemClock } from "../../runtime/clock.js";

const WATCH_INTERVAL_MS = 10_000;

export default class VolumeCreate extends PlainCommand {
  static override hidden = true;
  static override summary = "Create the sidecar's volume on each Nomad client that has none.";
  static override description =
    "The helper task of `hypercore install` runs this command. Existing volumes are not changed.";
  static override examples = this.examplesWith("", "--node-pool edge");
  static override flags = {
    "nomad-datacenter": Flags.string({
      summary: "Nomad datacenter of the clients, with * as a wildcard. Repeatable.",
      ...repeatable,
      default: ["*"],
      helpValue: "NAME",
    }),
    "node-pool": Flags.string({ summary: "Node pool of the clients.", default: "all", helpValue: "NAME" }),
    "user-id": Flags.integer({ summary: "ID of the user that the sidecar runs as.", default: 65_534, min: 1 }),
    watch: Flags.boolean({
      summary: "Keep running: look for new clients every 10 s, and give rebooted clients their sidecar back.",
      exclusive: ["json"],
    }),
    "restore-only": Flags.boolean({ summary: "With --watch, create no volume.", dependsOn: ["watch"] }),
  };

  #lastRestoreFailure = "";

  async run() {
    const { flags } = await this.parse(VolumeCreate);
    const request = { datacenters: flags["nomad-datacenter"], pool: flags["node-pool"], userId: flags["user-id"] };
    const { connectNomad } = await import("../../agents/nomad/connect.js");
    const { volumes } = connectNomad(nomadSettingsOfShell());
    const create = () => createStateVolumes(volumes, request);
    if (!flags.watch) return this.#report(await waitUntilReady(volumes, await create(), systemClock));
    const restorer = new SidecarRestorer({ volumes, clock: systemClock });
    return this.#repeat(async () => {
      await this.#restore(restorer);
      return flags["restore-only"] ? { done: [], failed: [] } : create();
    });
  }

  /** Prints the changes, sets the exit code, and returns the document for --json. */
  #report({ done, failed }: VolumeChanges) {
    this.log(`Created ${pluralize(done.length, "volume")}`);
    for (const { client, reason } of failed) this.logToStderr(printable(`Failed on the client ${client}: ${reason}`));
    if (failed.length > 0) process.exitCode = 1;
    return { schemaVersion: 1, clients: done.toSorted(), failed };
  }

  /** A failure is only printed, because a token may be meant just for creating volumes. */
  async #restore(restorer: SidecarRestorer): Promise<void> {
    try {
      const { length } = await restorer.restore();
      if (length > 0) this.log(`Evaluated the job for ${pluralize(length, "client")} without a sidecar`);
    } catch (error) {
      const { message } = describeFailure(error, this.ctor);
      if (message !== this.#lastRestoreFailure) this.logToStderr(`Cannot restore sidecars: ${message}`);
      this.#lastRestoreFailure = message;
    }
  }

  /** A client that keeps failing is reported once. */
  #repeat(create: () => Promise<VolumeChanges>): Promise<void> {
    let failing = new Set<string>();
    const show = ({ done, failed }: VolumeChanges): undefined => {
      const newFailures = failed.filter(({ client }) => !failing.has(client));
      failing = new Set(failed.map(({ client }) => client));
      if (done.length + newFailures.length > 0) this.#report({ done, failed: newFailures });
    };
    const failed = (error: unknown) => this.logToStderr(describeFailure(error, this.ctor).message);
    return runUntilInterrupted((signal) =>
      watch({ intervalMs: WATCH_INTERVAL_MS, read: create, show, failed }, signal),
    );
  }
}
