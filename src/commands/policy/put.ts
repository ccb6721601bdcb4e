import { statSync } from "node:fs";
import { Args, Flags, type Interfaces } from "@oclif/core";
import { verifyStoredPolicy, POLICY_HASH_RULE, POLICY_NAME_RULE, policyHash } from "../../policy/stored-policy.js";
import { UsageError } from "../../cli/command/failure.js";
import { repeatable, type SourceFlags, sourceFlags } from "../../cli/command/flags/flags.js";
import { withLiveDecision } from "../../cli/placement/decisions/live-decision.js";
import { printable, printableLines } from "../../cli/terminal/printable.js";
import { NoMatchError, requireMatch } from "../../policy/explain/no-match.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { checkPolicy, fetchStoredPolicy, singleProblemError } from "../../cli/placement/policies/policy-source.js";
import { withPlacementSource } from "../../cli/sources/placement-source.js";
import { awaitRanks } from "../../cli/placement/policies/await-ranks.js";
import {
  keepExisting,
  likePolicy,
  nearPolicy,
  parseAmong,
  withHostChoice,
  withZoneRule,
} from "../../cli/placement/policies/derived-policy.js";
import { parseNear } from "../../cli/placement/policies/near-flag.js";
import { rejectMisreadName, rejectSecondNear, rejectSeveralHosts } from "../../cli/placement/policies/near-target.js";
import { purposeOf, readPolicySummaries } from "../../cli/placement/policies/policy-summaries.js";
import { repeatedPutNote } from "../../cli/placement/policies/repeated-put.js";
import { steeringText } from "../../cli/placement/policies/summary-view.js";
import type { StoredRecords } from "../../features/placement/stored-records.js";
import { placeTexts } from "../../features/placement/targets/place-text.js";
import { systemClock } from "../../runtime/clock.js";
import { storedPolicyDocument, storedPolicyText } from "../../cli/placement/policies/stored-policies.js";

type PutFlags = Interfaces.InferredFlags<typeof PolicyPut.flags>;

export default class PolicyPut extends PlainCommand {
  static override summary = "Store a policy in the cluster.";
  static override description =
    "To make a policy without a file, give a new name and --near or --like. " +
    "The command stores the policy, and waits until Nomad shows the policy's ranks. " +
    "If the ranks do not appear, the command explains why and exits with code 1. " +
    "The policy stays stored in that case.\n\n" +
    "A policy from --near expects its service on one host, and a second host freezes the ranks. " +
    "If the service is meant to run on several, add --several-hosts.\n\n" +
    "Add --among if your jobs may use only some nodes, or if they use the node pool `all`. " +
    "--among affects only the ranks in Nomad.\n\n" +
    "To store a policy that you have written, give its file. The file replaces a stored policy of the same " +
    "name. You can still read the old policy by its SHA-256. A JSON policy can be at most 64 KiB, " +
    "and a WebAssembly module at most 512 KiB.\n\n" +
    "Your Consul token needs the ACL policies for the roles `reader` and `operator` " +
    "(docs/how-to/secure-consul.md). If the local sidecar has --enable-placement, its API token or a Nomad " +
    "token works too.";
  static override examples = this.examplesWith(
    "near-pg --near primary.postgres",
    "near-cache --near cache --several-hosts",
    "near-rds --near db.example.com --subnets a=10.0.1.0/24,b=10.0.2.0/24",
    "cheap-compute --like cost-optimized --among node.class=compute",
    "nomad/policies/low-latency.json",
    "module.wasm --name short-queue",
  );
  static override args = {
    policy: Args.string({
      description:
        "Name of the new policy if you use --near or --like, or of an existing one with --prefer-zone or --several-hosts. " +
        "Otherwise, a policy file or WebAssembly module.",
      required: true,
    }),
  };
  static override flags = {
    name: Flags.string({
      summary: "Name to store the policy under. Default: the name in the policy, or the file name of a module.",
      helpValue: "NAME",
    }),
    near: Flags.string({
      summary: "Service to run near, as in Consul's DNS, such as primary.postgres. With --subnets, a DNS name.",
      helpValue: "[TAG.]SERVICE|HOST",
      exclusive: ["name"],
    }),
    subnets: Flags.string({
      summary:
        "Subnets that the --near host can be in, each with its zone. " +
        "IBRL only resolves the name, and never connects to the host.",
      helpValue: "ZONE=CIDR,...",
      dependsOn: ["near"],
      exclusive: ["provider", "namespace"],
      ...repeatable,
    }),
    provider: Flags.option({
      summary: "Registry that lists the service of --near. Default: consul.",
      options: ["consul", "nomad"] as const,
      dependsOn: ["near"],
    })(),
    namespace: Flags.string({
      summary: "Namespace of a service in Nomad's registry. Default: default.",
      helpValue: "NAME",
      dependsOn: ["near"],
    }),
    like: Flags.string({
      summary: "Policy to copy, such as cost-optimized.",
      helpValue: "FILE|NAME",
      exclusive: ["name", "near"],
    }),
    among: Flags.string({
      summary:
        "Rank only the clients that match, such as node.class=compute or meta.rack!=r1,r2. " +
        "With node.pool=all, the clients of all pools are ranked together. " +
        "If you repeat the flag, a client must match all.",
      helpValue: "SELECTOR",
      ...repeatable,
    }),
    "prefer-zone": Flags.boolean({
      summary:
        "Change an existing policy so that its target's zone ranks above other zones, even if they are very close. A new --near policy does that already.",
      exclusive: ["name", "near", "like", "among", "force"],
    }),
    "several-hosts": Flags.boolean({
      summary:
        "Let the target service run on several hosts, and prefer the nodes near any of them. " +
        "This also changes an existing policy, and keeps its other settings.",
      allowNo: true,
      exclusive: ["name", "like", "subnets"],
    }),
    force: Flags.boolean({
      summary: "With --near or --like, replace another policy of this name, and accept a service that looks misspelt.",
    }),
    ...sourceFlags,
  };
  protected override readonly acceptsLocalAgent = true;
  protected override readonly changesCluster = true;

  async run() {
    const { args, flags } = await this.parse(PolicyPut).catch((error: unknown) => {
      // The value of an unknown flag could be a secret, which the advice must not repeat.
      if (!(error instanceof UsageError)) rejectSecondNear(this.argv);
      throw error;
    });
    if ((flags.near ?? flags.like) !== undefined) return this.#putDerived(args.policy, flags);
    if (flags.among !== undefined || flags.force)
      throw new UsageError(`--${flags.force ? "force" : "among"} needs --near or --like.`);
    if (flags["prefer-zone"] || flags["several-hosts"] !== undefined) return this.#putEdited(args.policy, flags);
    const { evaluator, bytes } = await checkPolicy(args.policy);
    const name = flags.name ?? evaluator.identity.name;
    if (!POLICY_NAME_RULE.test(name))
      throw new UsageError(
        `${JSON.stringify(name)} is not a valid policy name. Choose one with --name: letters, digits, dots, dashes and underscores.`,
      );
    const signed = await this.#store(name, bytes, flags);
    if (process.stdout.isTTY) await this.#sayWhetherItSteers(name, flags);
    // A pipe cannot be read twice.
    await this.#warnIfNoNodeMatches(statSync(args.policy).isFile() ? args.policy : signed.record.hash, flags);
    return { schemaVersion: 1, ...storedPolicyDocument(signed) };
  }

  async #putDerived(name: string, flags: PutFlags) {
    const { near, like = "", force, "several-hosts": isSeveral } = flags;
    const among = parseAmong(flags.among);
    const target = near === undefined ? undefined : parseNear(near, flags, name);
    if (!isPolicyName(name))
      throw new UsageError(
        `With --${target ? "near" : "like"}, give a policy name such as ${target ? "near-pg" : "cheap-compute"}, and not ${JSON.stringify(name)}.`,
      );
    return withPlacementSource(flags, async (source) => {
      const { stored } = source;
      const bytes = target ? nearPolicy(name, target, among) : await likePolicy(name, like, among, stored);
      await checkPolicy(name, { name, bytes });
      if (target && !force) await rejectMisreadName(name, target, source);
      const kept = force ? bytes : await keepExisting({ name, bytes, keepsEdits: target !== undefined }, stored);
      const isNew = kept === bytes;
      if (target && isNew && !isSeveral) await rejectSeveralHosts(target, source);
      return this.#awaitRanks(await this.#store(name, await edited(name, kept, flags), flags), stored);
    });
  }

  #putEdited(name: string, flags: PutFlags) {
    if (!isPolicyName(name) || POLICY_HASH_RULE.test(name))
      throw new UsageError(
        `With --${flags["prefer-zone"] ? "prefer-zone" : "several-hosts"}, give a name that \`hypercore policy list\` shows.`,
      );
    return withPlacementSource(flags, async ({ stored }) => {
      const { bytes } = await fetchStoredPolicy(name, stored);
      return this.#awaitRanks(await this.#store(name, await edited(name, bytes, flags), flags), stored);
    });
  }

  async #awaitRanks(signed: Parameters<typeof storedPolicyDocument>[0], stored: StoredRecords) {
    const { name } = signed.record;
    const onProgress = (text: string) => this.logToStderr(printable(text));
    const warnings = await awaitRanks({ stored, clock: systemClock, onProgress }, signed.record);
    for (const warning of warnings) this.logToStderr(`warning: ${printable(warning)}`);
    const { targets = [], advice } = (await readPolicySummaries([name], stored))[0] ?? {};
    for (const text of placeTexts(targets)) this.log(printable(text));
    this.log(steeringText({ name, steering: { state: "steers" }, advice }));
    return { schemaVersion: 1, ...storedPolicyDocument(signed), targets, warnings };
  }

  async #store(name: string, bytes: Uint8Array, flags: SourceFlags) {
    const { storeNamedPolicy } = await import("../../cli/placement/policies/change-policy.js");
    const note = await withPlacementSource(flags, ({ stored }) => repeatedPutNote(name, bytes, stored)).catch(
      // The write has its own error, and may work without this read.
      () => undefined,
    );
    const { value } = await storeNamedPolicy(name, bytes, flags);
    const opened = verifyStoredPolicy(name, value);
    if (!opened.ok || opened.signed.record.hash !== policyHash(bytes)) {
      const detail = opened.ok ? "another hash" : opened.detail;
      throw singleProblemError(name, `the sidecar's answer fails verification: ${detail}`);
    }
    this.log(
      process.stdout.isTTY ? printable(`Stored ${name}: ${purposeOf(name, bytes)}`) : storedPolicyText(opened.signed),
    );
    if (note !== undefined) this.logToStderr(printable(note));
    return opened.signed;
  }

  async #sayWhetherItSteers(name: string, flags: SourceFlags): Promise<void> {
    try {
      const summaries = await withPlacementSource(flags, ({ stored }) => readPolicySummaries([name], stored));
      for (const summary of summaries) this.log(steeringText(summary));
    } catch (error) {
      this.logToStderr(
        `warning: could not determine whether the placement leader ranks the nodes by this policy: ${printable((error as Error).message)}`,
      );
    }
  }

  /** Evaluates the policy on the current nodes. A problem is only a warning, because the policy is already stored. */
  async #warnIfNoNodeMatches(policy: string, flags: SourceFlags): Promise<void> {
    try {
      await withLiveDecision(policy, flags, requireMatch);
    } catch (error) {
      const what = error instanceof NoMatchError ? "" : "could not test the policy against the nodes: ";
      const text = printableLines((error as Error).message);
      this.logToStderr(`warning: ${what}${text.replaceAll("\n", "\n  ")}`);
    }
  }
}

function isPolicyName(word: string): boolean {
  return POLICY_NAME_RULE.test(word) && !/\.(json|wasm)$/.test(word);
}

/** Applies the flags that change a policy's tags. Rejects with UsageError. */
async function edited(name: string, before: Uint8Array, flags: PutFlags): Promise<Uint8Array> {
  const { "prefer-zone": prefersZone, "several-hosts": isSeveral } = flags;
  let bytes = prefersZone ? withZoneRule(name, before) : before;
  if (isSeveral !== undefined) bytes = withHostChoice(name, bytes, isSeveral);
  if (bytes !== before) await checkPolicy(name, { name, bytes });
  return bytes;
}
