import { Args } from "@oclif/core";
import { findWideScales } from "../../policy/explain/wide-scales.js";
import { problemText } from "../../policy/wording.js";
import { resolvePolicyPath } from "../../features/placement/packaged-files.js";
import { describeFailure } from "../../cli/command/failure.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { checkPolicy, readPolicyFromStdin } from "../../cli/placement/policies/policy-source.js";
import { printable } from "../../cli/terminal/printable.js";

export default class PolicyCheck extends PlainCommand {
  static override summary = "Check a policy file or WebAssembly module.";
  static override description =
    "The command prints each invalid field and what it expects there. " +
    "The command also warns if a score's range is so wide that its weight has almost no effect. " +
    "docs/reference/policy-fields.md lists the fields. " +
    "A file without `version` is read in Vistara Hypercore's format, in which unknown fields only cause " +
    "warnings. " +
    "The command also runs a WebAssembly module or OPA bundle on sample nodes (docs/reference/wasm-policies.md).";
  static override examples = this.examplesWith("policy.json", "policies/*.json", "low-latency --json");
  static override args = {
    file: Args.string({
      description: "Policy files, WebAssembly modules or names of shipped policies. Use - for standard input.",
      required: true,
      multiple: true,
    }),
  };

  async run() {
    const { args } = await this.parse(PolicyCheck);
    const [first = "", ...others] = args.file;
    if (others.length === 0) return { schemaVersion: 1, ...(await this.#checkFile(first, "")) };
    const files = [];
    for (const file of args.file) {
      try {
        files.push({ file, ...(await this.#checkFile(file, `${printable(file)}: `)) });
      } catch (error) {
        const failure = describeFailure(error, this.ctor);
        process.exitCode = failure.exitCode;
        this.logToStderr(failure.message);
        files.push({ file, error: failure });
      }
    }
    return { schemaVersion: 1, files };
  }

  /** Checks one file and prints the result, with `prefix` at the start of each line. */
  async #checkFile(file: string, prefix: string) {
    const { evaluator, warnings: fieldWarnings } = await (file === "-"
      ? checkPolicy("standard input", await readPolicyFromStdin())
      : checkPolicy(resolvePolicyPath(file)));
    const warnings = [...fieldWarnings, ...(evaluator.policy ? findWideScales(evaluator.policy) : [])];
    const { name, mode, hash } = evaluator.identity;
    const [kind, text] =
      "profile" in evaluator
        ? [{ version: null, profile: evaluator.profile }, `module, profile ${evaluator.profile}`]
        : [{ version: evaluator.policy.version, profile: null }, `version ${evaluator.policy.version}`];
    this.log(`${prefix}${printable(name)}: ${text}, ${mode}, sha256 ${hash}`);
    for (const warning of warnings) this.logToStderr(`warning: ${prefix}${printable(problemText(warning))}`);
    return { name, ...kind, mode, sha256: hash, warnings };
  }
}
