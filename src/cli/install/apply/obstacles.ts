/** Words the problems of a client that no waiting ends, each with its way out. */
import { listText } from "../../../base/text/figure-text.js";

/** Nomad can neither delete nor register such a volume (https://github.com/hashicorp/nomad/issues/27313). */
export function forgottenVolumesText(names: readonly string[]): string {
  return (
    `Nomad's servers have forgotten its ${names.length === 1 ? "volume" : "volumes"} ${listText(names)}. ` +
    "Drain the client, stop its Nomad agent, and delete client/state.db in its data_dir. " +
    "Then start the agent, and make the client eligible. " +
    "This also drops its other dynamic host volumes, so first read docs/how-to/upgrade.md#a-forgotten-volume."
  );
}

export function refusedWebSocketText(problem: string): string {
  return (
    `It cannot get the program: ${problem}. A proxy in front of Nomad must pass on the headers Upgrade and Connection. ` +
    "You can also set NOMAD_ADDR to a Nomad agent itself, or use --url."
  );
}
