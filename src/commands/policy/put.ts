import { statSync } from "node:fs";
import { Args, Flags } from "@oclif/core";
import { verifyStoredPolicy, POLICY_NAME_RULE, policyHash } from "../../policy/stored-policy.js";
import { UsageError } from "../../cli/command/failure.js";
import { type SourceFlags, sourceFlags } from "../../cli/flags/flags.js";
import { apiTokenFlags } from "../../cli/flags/sidecar-flags.js";
import type { ChangeFlags } from "../../cli/sources/ranks/change-policy.js";
import { withLiveDecision } from "../../cli/sources/live-decision.js";
import { printable, printableLines } from "../../cli/terminal/printable.js";
import { NoMatchError, requireMatch } from "../../policy/explain/no-match.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { checkPolicy, singleProblemError } from "../../cli/sources/policy-source.js";
import { withPlacementSource } from "../../cli/sources/placement-source.js";
import { awaitRanks } from "../../cli/sources/ranks/await-ranks.js";
import { existingNearPolicy, nearPolicy, parseNear } from "../../cli/sources/ranks/near-policy.js";
import type { ServiceFields } from "../../policy/file/service-selector.js";
import { systemClock } from "../../runtime/clock.js";
import { storedPolicyDocument, storedPolicyText } from "../../cli/views/work/stored-policies.js";

export default class PolicyPut extends PlainCommand {
  static override summary = "Store a policy in the cluster.";
  static override description =
    "With the CONSUL_* variables, the command needs no sidecar. Your Consul token needs the role `operator` " +
    "(docs/how-to/secure-consul.md). A placer also stores the policy if you have its API token or a Nomad token.\n\n" +
    "With --near, the command needs no file. It stores a policy that prefers the nodes near a service, and waits until " +
    "Nomad shows its ranks. If that will not happen, it says why and exits with 1, but the policy stays stored.\n\n" +
    "A file replaces the policy that has its name. " +
    "You can still read the old policy by its SHA-256. A stored module can be at most 512 KiB, and a JSON policy 64 KiB.";
  static override examples = this.examplesWith(
    "near-pg --near primary.postgres",
    "nomad/policies/low-latency.json",
    "module.wasm --name short-queue --api-token-file api.token",
  );
  static override args = {
    file: Args.string({
      description: "Policy file or WebAssembly module. With --near, the name of the policy.",
      required: true,
    }),
  };
  static override flags = {
    name: Flags.string({
      summary: "Name to store the policy under. Default: the name in the policy, or the file name of a module.",
      helpValue: "NAME",
    }),
    near: Flags.string({
      summary: "Service to run near, as in Consul's DNS, such as primary.postgres.",
      helpValue: "[TAG.]SERVICE",
      exclusive: ["name"],
    }),
    provider: Flags.option({
      summary: "Registry of that service. Default: consul.",
      options: ["consul", "nomad"] as const,
      dependsOn: ["near"],
    })(),
    namespace: Flags.string({
      summary: "Namespace of a service in Nomad's registry. Default: default.",
      helpValue: "NAME",
      dependsOn: ["near"],
    }),
    force: Flags.boolean({ summary: "With --near, replace a policy that has another target.", dependsOn: ["near"] }),
    ...sourceFlags,
    ...apiTokenFlags,
  };
  protected override readonly acceptsLocalAgent = true;

  async run() {
    const { args, flags } = await this.parse(PolicyPut);
    if (flags.near !== undefined) return this.#putNear(args.file, parseNear(flags.near, flags), flags);
    const { evaluator, bytes } = await checkPolicy(args.file);
    const name = flags.name ?? evaluator.identity.name;
    if (!POLICY_NAME_RULE.test(name))
      throw new UsageError(
        `${JSON.stringify(name)} is not a valid policy name. Choose one with --name: letters, digits, dots, dashes and underscores.`,
      );
    const signed = await this.#store(name, bytes, flags);
    // A pipe cannot be read twice.
    await this.#warnIfNoNodeMatches(statSync(args.file).isFile() ? args.file : signed.record.hash, flags);
    return { schemaVersion: 1, ...storedPolicyDocument(signed) };
  }

  async #putNear(name: string, target: ServiceFields, flags: ChangeFlags & { force: boolean }) {
    if (!POLICY_NAME_RULE.test(name) || /\.(json|wasm)$/.test(name))
      throw new UsageError(`With --near, give a policy name such as near-pg, and not ${JSON.stringify(name)}.`);
    const { bytes } = await checkPolicy(name, { name, bytes: nearPolicy(name, target) });
    return withPlacementSource(flags, async ({ stored }) => {
      const existing = flags.force ? undefined : await existingNearPolicy(name, target, stored);
      const signed = await this.#store(name, existing ?? bytes, flags);
      const onProgress = (text: string) => this.logToStderr(printable(text));
      const warnings = await awaitRanks({ stored, clock: systemClock, onProgress }, signed.record);
      for (const warning of warnings) this.logToStderr(`warning: ${printable(warning)}`);
      this.log(`Nomad shows the ranks. Paste the output of \`hypercore policy render ${name}\` into your job.`);
      return { schemaVersion: 1, ...storedPolicyDocument(signed), warnings };
    });
  }

  async #store(name: string, bytes: Uint8Array, flags: ChangeFlags) {
    const { storeNamedPolicy } = await import("../../cli/sources/ranks/change-policy.js");
    const { value } = await storeNamedPolicy(name, bytes, flags);
    const opened = verifyStoredPolicy(name, value);
    if (!opened.ok || opened.signed.record.hash !== policyHash(bytes)) {
      const detail = opened.ok ? "another hash" : opened.detail;
      throw singleProblemError(name, `the sidecar's answer fails verification: ${detail}`);
    }
    this.log(storedPolicyText(opened.signed));
    return opened.signed;
  }

  /** Evaluates the policy on the current nodes. A problem is only a warning, because the policy is already stored. */
  async #warnIfNoNodeMatches(policy: string, flags: SourceFlags): Promise<void> {
    try {
      await withLiveDecision(policy, flags, requireMatch);
    } catch (error) {
      const what = error instanceof NoMatchError ? "" : "could not try it on the nodes: ";
      const text = printableLines((error as Error).message);
      this.logToStderr(`warning: ${what}${text.replaceAll("\n", "\n  ")}`);
    }
  }
}
