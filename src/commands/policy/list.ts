import { isTrusted } from "../../beacon/trust/node-view.js";
import { verifyStoredPolicy } from "../../policy/stored-policy.js";
import { printable } from "../../cli/terminal/printable.js";
import { shippedPolicies } from "../../features/placement/packaged-files.js";
import { sourceFlags } from "../../cli/command/flags/flags.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { stdoutTableOptions } from "../../cli/terminal/columns.js";
import { withPlacementSource } from "../../cli/sources/placement-source.js";
import { readPolicySummaries, readRankStatuses } from "../../cli/placement/policies/policy-summaries.js";
import { readNodes } from "../../cli/sources/source.js";
import { policySummaryList } from "../../cli/placement/policies/summary-view.js";
import {
  type ListedPolicy,
  listedPolicyDocument,
  policyTable,
  shippedPoliciesText,
} from "../../cli/placement/policies/stored-policies.js";

export default class PolicyList extends PlainCommand {
  static override summary = "List the policies that are stored in the cluster, and the shipped ones.";
  static override description =
    "In a terminal, the list says what each policy does, where its target is, and whether the policy steers jobs. " +
    "In a pipe or with --json, the list has each stored policy's SHA-256 and signer.";
  static override examples = this.examplesWith("", "--consul --json");
  static override flags = sourceFlags;
  protected override readonly acceptsLocalAgent = true;

  async run() {
    const { flags } = await this.parse(PolicyList);
    return withPlacementSource(flags, async (source) => {
      if (process.stdout.isTTY && !this.jsonEnabled()) {
        const names = new Set([
          ...(await source.stored.policies()).map(({ name }) => name),
          ...shippedPolicies().keys(),
        ]);
        return this.log(policySummaryList(await readPolicySummaries([...names], source.stored), stdoutTableOptions()));
      }
      const [documents, nodes] = await Promise.all([source.stored.policies(), readNodes(source)]);
      const trusted = new Map(
        nodes.flatMap(({ name, trust, beacon }) =>
          isTrusted(trust) && beacon !== undefined ? [[beacon.key.hex, name] as const] : [],
        ),
      );
      const policies = documents.map(({ name, value }): ListedPolicy => {
        const opened = verifyStoredPolicy(name, value);
        return { name, opened, node: opened.ok ? trusted.get(opened.signed.key.hex) : undefined };
      });
      this.log(policyTable(policies, { ...stdoutTableOptions(), color: false }));
      this.log(`\n${shippedPoliciesText([...shippedPolicies().keys()], policies, stdoutTableOptions())}`);
      const statuses = await readRankStatuses(source.stored).catch((error: unknown) => {
        // The table is complete without them, and an old sidecar or a narrow token cannot provide them.
        if (this.jsonEnabled()) throw error;
      });
      for (const { policy, problem } of statuses ?? [])
        if (problem !== undefined) this.logToStderr(printable(`warning: ${policy}: ${problem}`));
      const targetsOf = (name: string) => statuses?.find(({ policy }) => policy === name)?.targets ?? [];
      return {
        schemaVersion: 1,
        policies: policies.map((one) => ({ ...listedPolicyDocument(one), targets: targetsOf(one.name) })),
      };
    });
  }
}
