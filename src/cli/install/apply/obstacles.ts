/** Words the problems of a client that no waiting ends, each with its way out. */
import { listText } from "../../../base/text/figure-text.js";

/** Nomad can neither delete nor register such a volume (https://github.com/hashicorp/nomad/issues/27313). */
export function forgottenVolumesText(names: readonly string[]): string {
  return (
    "The Nomad servers no longer have a record of this client's " +
    `${names.length === 1 ? "volume" : "volumes"} ${listText(names)}. ` +
    "Drain the client, stop its Nomad agent, and delete client/state.db in its data_dir. " +
    "Then start the agent, and make the client eligible. " +
    "The client also loses its other dynamic host volumes, so first read docs/how-to/upgrade.md#a-forgotten-volume."
  );
}

export function refusedWebSocketText(problem: string): string {
  return (
    `The IBRL program cannot be uploaded to this client: ${problem}. ` +
    "A proxy in front of Nomad must forward the Upgrade and Connection headers. " +
    "Alternatively, point NOMAD_ADDR directly at a Nomad agent, or use --url."
  );
}
