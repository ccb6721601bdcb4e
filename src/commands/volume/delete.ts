import { Flags } from "@oclif/core";
import { CommandError } from "../../cli/command/command-error.js";
import { VolumeCommand } from "../../cli/install/volumes/volume-command.js";
import { deleteVolumes, JOB_ID, VOLUME_NAME } from "../../cli/install/volumes/state-volumes.js";
import { systemClock } from "../../runtime/clock.js";

export default class VolumeDelete extends VolumeCommand {
  static override summary = "Delete the sidecars' dynamic host volumes, with the nodes' keys.";
  static override description =
    "After `hypercore install`, use `hypercore uninstall --purge` instead. " +
    "If you run the sidecar's Nomad job yourself, stop the job first. " +
    "The command reads NOMAD_ADDR, NOMAD_TOKEN and NOMAD_NAMESPACE, and needs the permissions read-job, " +
    "host-volume-read and host-volume-delete.";
  static override examples = this.examplesWith("", "--force");
  static override flags = {
    force: Flags.boolean({
      summary: "Also make Nomad forget the volumes of clients that are gone (Nomad 1.10.2).",
      default: false,
    }),
  };

  async run() {
    const { flags } = await this.parse(VolumeDelete);
    const nomad = await this.connect();
    // Nomad protects only the volumes that are in use, so a drained client would lose its key.
    if ((await nomad.document(JOB_ID))?.job.stopped === false)
      throw new CommandError(
        "job-running",
        `The job still needs its volumes. First run \`nomad job stop -purge ${JOB_ID}\`.`,
      );
    return this.report(
      "Deleted",
      await deleteVolumes(nomad.volumes, { name: VOLUME_NAME, force: flags.force }, systemClock),
    );
  }
}
