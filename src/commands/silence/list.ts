import { isActive } from "../../beacon/silence.js";
import { consulFlags, ConsulCommand } from "../../cli/sources/consul-command.js";
import { stdoutTableOptions } from "../../cli/terminal/columns.js";
import { printable } from "../../cli/terminal/printable.js";
import { silenceTable } from "../../cli/silences/silence-view.js";
import { silenceJson } from "../../cli/faults/verdict-json.js";
import { readSilences } from "../../sidecar/view/silence-reader.js";

export default class SilenceList extends ConsulCommand {
  static override summary = "List the silences that have not ended.";
  static override description = "To end a silence early, give its ID to `silence remove`.";
  static override examples = this.examplesWith("", "--json");
  static override flags: typeof consulFlags = {
    datacenter: { ...consulFlags.datacenter, summary: "Datacenter to read. Default: the Consul agent's datacenter." },
  };

  async run() {
    const { flags } = await this.parse(SilenceList);
    const stored = await this.withConsul(flags.datacenter, readSilences);
    for (const key of stored.invalidKeys)
      this.logToStderr(printable(`warning: ${key} in Consul KV is not a valid silence, and has no effect.`));
    const silences = stored.silences
      .filter((silence) => isActive(silence, Date.now()))
      .sort((a, b) => (a.untilMs ?? Number.MAX_SAFE_INTEGER) - (b.untilMs ?? Number.MAX_SAFE_INTEGER));
    this.log(silenceTable(silences, stdoutTableOptions()));
    return { schemaVersion: 1, silences: silences.map(silenceJson) };
  }
}
