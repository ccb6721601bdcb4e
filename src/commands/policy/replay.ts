import { Args, Flags } from "@oclif/core";
import { readFileUpTo } from "../../base/node/read-file.js";
import { unpackIfBundle } from "../../policy/wasm/opa-bundle.js";
import { WASM_LIMITS } from "../../policy/wasm/wasm-module.js";
import { policyLookupByHash, readDecisionFile, withReplay } from "../../cli/placement/decisions/stored-decision.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { repeatable } from "../../cli/command/flags/flags.js";
import { decisionDocument, decisionDetailsText } from "../../cli/placement/decisions/decision-view.js";

export default class PolicyReplay extends PlainCommand {
  static override summary = "Recompute a placement decision offline and check that it is the same.";
  static override description =
    "FILE contains the value of a key under ibrl/v1/decisions/ in Consul KV, or the output of `cluster explain --json`. " +
    "The command verifies the signature and prints the signer's key. " +
    "You must check yourself that this key belongs to the node.\n\n" +
    "The exit code is 1 if the decision fails verification, or if the recomputed result is different.";
  static override examples = [
    ...this.examplesWith("decision.json"),
    "consul kv get ibrl/v1/decisions/3f2a6c0e91d84b7795e0c1a2b3d4e5f6 > decision.json",
  ];
  static override args = {
    file: Args.string({ description: "File with the decision.", required: true }),
  };
  static override flags = {
    module: Flags.string({
      summary: "WebAssembly module that the decision used. Repeatable.",
      helpValue: "FILE",
      ...repeatable,
    }),
  };

  async run() {
    const { args, flags } = await this.parse(PolicyReplay);
    const modules = (flags.module ?? []).map((path) =>
      unpackIfBundle(readFileUpTo(path, WASM_LIMITS.moduleBytes, "--module"), path),
    );
    const kept = await readDecisionFile(args.file);
    return withReplay(kept.signed.record, policyLookupByHash(modules), (replayed) => {
      this.log(decisionDetailsText(kept, replayed));
      if (!replayed.ok || !replayed.same) process.exitCode = 1;
      return decisionDocument(kept, replayed);
    });
  }
}
