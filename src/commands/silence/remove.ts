import { Args } from "@oclif/core";
import { silencesPrefix } from "../../beacon/silence-codec.js";
import { CommandError } from "../../cli/command/command-error.js";
import { consulFlags, ConsulCommand } from "../../cli/sources/consul-command.js";
import { silenceSummary } from "../../cli/silences/silence-view.js";
import { silenceJson } from "../../cli/faults/verdict-json.js";
import { readSilences } from "../../sidecar/view/silence-reader.js";

export default class SilenceRemove extends ConsulCommand {
  static override summary = "End a silence now.";
  static override description = "If the fault is still there, its alerts return within seconds.";
  static override examples = this.examplesWith("3f2a9c01");
  static override args = { id: Args.string({ required: true, description: "Silence ID, as in `silence list`." }) };
  static override flags = consulFlags;

  async run() {
    const { args, flags } = await this.parse(SilenceRemove);
    return this.withConsul(flags.datacenter, async (consul, datacenter) => {
      const { silences } = await readSilences(consul, datacenter);
      const silence = silences.find(({ id }) => id === args.id.trim().toLowerCase());
      if (silence === undefined)
        throw new CommandError(
          "unknown-silence",
          `There is no silence with the ID ${JSON.stringify(args.id)}. \`hypercore silence list\` shows the IDs.`,
        );
      await consul.kvDelete(silencesPrefix(datacenter) + silence.id);
      this.log(`Removed ${silenceSummary(silence)}`);
      return { schemaVersion: 1, silence: silenceJson(silence) };
    });
  }
}
