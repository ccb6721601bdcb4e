import { statSync } from "node:fs";
import { Args, Flags } from "@oclif/core";
import { verifyStoredPolicy, POLICY_NAME_RULE, policyHash } from "../../policy/stored-policy.js";
import { UsageError } from "../../cli/command/failure.js";
import { callOptionsFromFlags, apiTokenFlags, type SidecarFlags, sidecarFlags } from "../../cli/flags/sidecar-flags.js";
import { withLiveDecision } from "../../cli/sources/live-decision.js";
import { printableLines } from "../../cli/terminal/printable.js";
import { NoMatchError, requireMatch } from "../../policy/no-match.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { checkPolicy, invalidPolicyError } from "../../cli/sources/policy-source.js";
import { storedPolicyDocument, storedPolicyText } from "../../cli/views/work/stored-policies.js";

export default class PolicyPut extends PlainCommand {
  static override summary = "Store a policy in the cluster.";
  static override description =
    "The sidecar checks, signs and stores the policy. " +
    "Its Consul token needs the role `placer` (docs/how-to/secure-consul.md). " +
    "You need the sidecar's API token or a Nomad token (docs/reference/api.md).\n\n" +
    "If the name is already in use, the new policy replaces the old one under that name. " +
    "You can still read the old policy by its SHA-256. A stored module can be at most 512 KiB, and a JSON policy 64 KiB.";
  static override examples = this.examplesWith(
    "nomad/policies/low-latency.json",
    "module.wasm --name short-queue --api-token-file api.token",
  );
  static override args = {
    file: Args.string({ description: "Policy file or WebAssembly module.", required: true }),
  };
  static override flags = {
    name: Flags.string({
      summary: "Name to store the policy under. Default: the name in the policy, or the file name of a module.",
      helpValue: "NAME",
    }),
    ...sidecarFlags,
    ...apiTokenFlags,
  };

  async run() {
    const { args, flags } = await this.parse(PolicyPut);
    const { evaluator, bytes } = await checkPolicy(args.file);
    const name = flags.name ?? evaluator.identity.name;
    if (!POLICY_NAME_RULE.test(name))
      throw new UsageError(
        `${JSON.stringify(name)} is not a valid policy name. Choose one with --name: letters, digits, dots, dashes and underscores.`,
      );
    const { putPolicy: askToPut } = await import("../../features/placement/api/policy-client.js");
    const { value } = await askToPut(name, bytes, callOptionsFromFlags(flags));
    const opened = verifyStoredPolicy(name, value);
    if (!opened.ok || opened.signed.record.hash !== policyHash(bytes))
      throw invalidPolicyError(args.file, [
        {
          path: name,
          message: `the sidecar's answer fails verification: ${opened.ok ? "another hash" : opened.detail}`,
        },
      ]);
    this.log(storedPolicyText(opened.signed));
    // A pipe cannot be read twice.
    await this.#warnIfNoNodeMatches(statSync(args.file).isFile() ? args.file : opened.signed.record.hash, flags);
    return { schemaVersion: 1, ...storedPolicyDocument(opened.signed) };
  }

  /** Evaluates the policy on the current nodes. A problem is only a warning, because the policy is already stored. */
  async #warnIfNoNodeMatches(policy: string, flags: SidecarFlags): Promise<void> {
    try {
      await withLiveDecision(policy, flags, requireMatch);
    } catch (error) {
      const what = error instanceof NoMatchError ? "" : "could not try it on the nodes: ";
      const text = printableLines((error as Error).message);
      this.logToStderr(`warning: ${what}${text.replaceAll("\n", "\n  ")}`);
    }
  }
}
