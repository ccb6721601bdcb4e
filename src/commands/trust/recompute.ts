import { Args, Flags } from "@oclif/core";
import { DEFAULT_SKEW_MS } from "../../beacon/records/record.js";
import { ExportError, parseExport, verifyExport, reputationBytes } from "../../beacon/quality/reputation-document.js";
import { reputationsFrom } from "../../beacon/quality/reputation.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { EXIT } from "../../cli/command/failure.js";
import { sourceFlags } from "../../cli/command/flags/flags.js";
import { readReputationInput, type ReputationInput } from "../../cli/trust/reputation-input.js";
import { readExportFile } from "../../base/node/read-file.js";
import { recomputeDocument, recomputeLines } from "../../cli/trust/recompute.js";
import { stdoutTableOptions } from "../../cli/terminal/columns.js";

export default class TrustRecompute extends PlainCommand {
  static override summary = "Recompute all reputation scores, and compare them with the sidecar's.";
  static override description =
    "The command reads the signed records from FILE (offline), from a sidecar or from Consul, and verifies them. " +
    "The same records give the same scores on any machine. docs/explain/reputation.md explains the scores.\n\n" +
    "The exit code is 3 if the sidecar's scores differ from the recomputed ones.";
  static override examples = this.examplesWith("", "records.json", "records.json --raw | sha256sum");
  static override args = { file: Args.string({ description: "File from `trust export`." }) };
  static override flags = {
    ...sourceFlags,
    raw: Flags.boolean({
      summary: "Print only the exact bytes from which the hash of the scores is computed.",
      exclusive: ["json"],
    }),
  };

  async run() {
    const { args, flags } = await this.parse(TrustRecompute);
    const { servedSha256, ...trusted } =
      args.file === undefined ? await readReputationInput(flags) : await readReputationExport(args.file);
    const reputations = reputationsFrom(trusted);
    const document = recomputeDocument(reputations, servedSha256);
    if (flags.raw) process.stdout.write(reputationBytes(reputations));
    else this.log(recomputeLines(document, stdoutTableOptions()).join("\n"));
    if (document.sameAsServed === false) {
      this.logToStderr(
        "The sidecar computed other scores from the same records. It runs another version, or it reports wrong scores.",
      );
      process.exitCode = EXIT.verification;
    }
    return document;
  }
}

async function readReputationExport(path: string): Promise<ReputationInput> {
  const content = readExportFile(path);
  try {
    const records = parseExport(content);
    const { datacenter, readAtMs, servedSha256 } = records;
    return {
      ...verifyExport(records, DEFAULT_SKEW_MS),
      datacenter,
      readAtMs,
      servedSha256: servedSha256 ?? undefined,
    };
  } catch (error) {
    throw error instanceof ExportError ? new ExportError(`${path}: ${error.message}`) : error;
  }
}
