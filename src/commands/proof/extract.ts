import { writeFile } from "node:fs/promises";
import { Args } from "@oclif/core";
import { extractProof, serializeMergedProofs } from "../../beacon/proofs/proof-merge.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { requiredOutputFlag } from "../../cli/command/flags/flags.js";
import { readExportFile } from "../../base/node/read-file.js";
import { proofMergeDocument, proofMergeText } from "../../cli/proofs/proofs.js";

export default class ProofExtract extends PlainCommand {
  static override summary = "Extract the run records of one allocation from a merged file.";
  static override description =
    "The output file is small, even if the merged file has many allocations. " +
    "`proof verify --root` checks that the output file was extracted from the merged file.";
  static override examples = this.examplesWith("merged.json 0a9b4c8d -o one.json");
  static override args = {
    merged: Args.string({ description: "File from `proof merge`.", required: true }),
    allocation: Args.string({
      description: "At least 8 characters of the allocation ID.",
      required: true,
    }),
  };
  static override flags = requiredOutputFlag;

  async run() {
    const { args, flags } = await this.parse(ProofExtract);
    const extracted = extractProof(readExportFile(args.merged), args.allocation);
    await writeFile(flags.output, serializeMergedProofs(extracted));
    return this.show(proofMergeDocument(extracted), (document) => proofMergeText(flags.output, document));
  }
}
