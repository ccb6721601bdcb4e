import { Args, Flags } from "@oclif/core";
import { verifyProofFile } from "../../beacon/proofs/proof-file.js";
import { looksLikeMergedProofs, verifyMergedProofs } from "../../beacon/proofs/proof-merge.js";
import { verifyAndSummarizeDecision } from "../../policy/decision/decision-document.js";
import { EXIT, UsageError } from "../../cli/command/failure.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { trustedKeysFlag } from "../../cli/command/flags/flags.js";
import { readPublicKeys } from "../../runtime/settings/key-files.js";
import { readExportFile } from "../../base/node/read-file.js";
import { proofVerifyDocument, proofVerifyText } from "../../cli/proofs/proofs.js";

const NO_MERKLE_ROOT_FAILURE = {
  ok: false,
  step: "aggregate",
  detail: "the file is not from `proof merge` or `proof extract`, so that it has no root",
} as const;

export default class ProofVerify extends PlainCommand {
  static override summary = "Verify run records offline.";
  static override description =
    "The command checks a file from `proof export`, `proof merge` or `proof extract` against the public keys that you trust. " +
    "It prints what the file does and does not prove, or the first error. " +
    "If a node has changed its key, you need to trust only one of its keys.\n\n" +
    "The exit code is 3 if the file fails verification.";
  static override examples = this.examplesWith(
    "proof.json --trust node-1.pub.pem",
    "one.json --trust node-1.pub.pem --root 9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08",
  );
  static override args = {
    file: Args.string({
      description: "File from `proof export`, `proof merge` or `proof extract`.",
      required: true,
    }),
  };
  static override flags = {
    ...trustedKeysFlag,
    root: Flags.string({
      summary:
        "Merkle root (64 hex digits) that `proof merge` printed. A merged or extracted file must match this root.",
      helpValue: "HEX",
    }),
  };

  async run() {
    const { args, flags } = await this.parse(ProofVerify);
    const [trusted, root] = [readPublicKeys("--trust", flags.trust), flags.root?.toLowerCase()];
    if (root !== undefined && !/^[0-9a-f]{64}$/.test(root))
      throw new UsageError("--root must be the 64 hex digits that `proof merge` printed");
    const content = readExportFile(args.file);
    const verdict = looksLikeMergedProofs(content)
      ? verifyMergedProofs(content, root, trusted, verifyAndSummarizeDecision)
      : root === undefined
        ? verifyProofFile(content, trusted, verifyAndSummarizeDecision)
        : NO_MERKLE_ROOT_FAILURE;
    if (!verdict.ok) process.exitCode = EXIT.verification;
    return this.show(proofVerifyDocument(verdict, trusted, root !== undefined), proofVerifyText);
  }
}
