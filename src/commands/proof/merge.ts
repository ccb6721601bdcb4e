import { writeFile } from "node:fs/promises";
import { Args } from "@oclif/core";
import { serializeMergedProofs, mergeProofs } from "../../beacon/proofs/proof-merge.js";
import { verifyAndSummarizeDecision } from "../../policy/decision/decision-document.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { requiredOutputFlag, trustedKeysFlag } from "../../cli/command/flags/flags.js";
import { readPublicKeys } from "../../runtime/settings/key-files.js";
import { readExportFile } from "../../base/node/read-file.js";
import { proofMergeDocument, proofMergeText } from "../../cli/proofs/proofs.js";

export default class ProofMerge extends PlainCommand {
  static override summary = "Merge exported run records into one file with one hash.";
  static override description =
    "The command verifies each file first. " +
    "The hash is a Merkle root, and does not depend on the order of the files. " +
    "The hash is not signed, so keep a copy to check files against later. " +
    "`proof extract` extracts one allocation from the merged file.\n\n" +
    "The exit code is 3 if a file fails verification.";
  static override examples = this.examplesWith("node-1.json node-2.json --trust keys.txt -o merged.json");
  static override strict = false;
  static override args = {
    files: Args.string({ description: "Files from `proof export`.", required: true }),
  };
  static override flags = { ...trustedKeysFlag, ...requiredOutputFlag };

  async run() {
    const { argv, flags } = await this.parse(ProofMerge);
    const trusted = readPublicKeys("--trust", flags.trust);
    const inputs = (argv as string[]).map((name) => ({ name, content: readExportFile(name) }));
    const merged = mergeProofs(inputs, trusted, verifyAndSummarizeDecision);
    await writeFile(flags.output, serializeMergedProofs(merged));
    return this.show(proofMergeDocument(merged), (document) => proofMergeText(flags.output, document));
  }
}
