import { buildRecordExport } from "../../beacon/quality/reputation-document.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { optionalOutputFlag, sourceFlags } from "../../cli/command/flags/flags.js";
import { readReputationInput } from "../../cli/trust/reputation-input.js";

export default class TrustExport extends PlainCommand {
  static override summary = "Save the signed records of trusted nodes, for `trust recompute` on another machine.";
  static override description = "The file contains no secrets.";
  static override examples = this.examplesWith("-o records.json", "--consul --datacenter dc2");
  static override enableJsonFlag = false; // The output is always JSON.
  static override flags = { ...sourceFlags, ...optionalOutputFlag };

  async run(): Promise<void> {
    const { flags } = await this.parse(TrustExport);
    const { datacenter, readAtMs, servedSha256, ...trusted } = await readReputationInput(flags);
    const text = `${JSON.stringify(buildRecordExport(trusted, { datacenter, readAtMs, servedSha256 }), undefined, 1)}\n`;
    this.writeToFileOrStdout(text, flags.output, `${trusted.states.length} records`);
  }
}
