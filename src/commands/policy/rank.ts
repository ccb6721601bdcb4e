import { Args, Flags } from "@oclif/core";
import { rankingHeaderLines, wanJson } from "../../cli/listings/wan-view.js";
import { datacentersFlag } from "../../cli/command/flags/flags.js";
import { policyLookupByHash, recordDecision, withReplay } from "../../cli/placement/decisions/stored-decision.js";
import {
  policyEvaluationFlags,
  policyFlag,
  warnOfUnsetPrices,
  withLiveDecision,
} from "../../cli/placement/decisions/live-decision.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { stdoutTableOptions } from "../../cli/terminal/columns.js";
import { decisionDocument, decisionDetailsText } from "../../cli/placement/decisions/decision-view.js";
import { rankingDocument, rankingTable } from "../../cli/placement/decisions/ranking.js";

export default class PolicyRank extends PlainCommand {
  static override summary = "Rank the nodes by a policy, without starting a workload.";
  static override description =
    "The command shows each node's score, and why the node ranks below the best node. " +
    "In a pipe, the output has all values. Nearly equal scores count as a tie. " +
    "The policy's preferences and the nodes' free capacity break a tie.\n\n" +
    "With --record, the sidecar makes the decision, signs it and stores it for `cluster explain`. " +
    "For that, you need the sidecar's API token or a Nomad token (docs/reference/api.md).";
  static override examples = this.examplesWith(
    "balanced",
    "policy.json --consul --json",
    "low-latency --consul --datacenter all",
    "policy.json --record",
  );
  static override args = { policy: Args.string({ description: policyFlag.summary, required: true }) };
  static override flags = {
    ...policyEvaluationFlags,
    ...datacentersFlag,
    federated: Flags.boolean({
      summary: "Count the nodes of a federation's other clusters as verified, whatever the policy says.",
      exclusive: ["consul", "record"],
    }),
    record: Flags.boolean({
      summary: "Have the sidecar make, sign and store the decision.",
      exclusive: ["consul", "cluster-policy"],
    }),
  };
  protected override readonly acceptsLocalAgent = true;

  async run() {
    const { args, flags } = await this.parse(PolicyRank);
    const options = stdoutTableOptions();
    if (!flags.record) {
      return withLiveDecision(args.policy, { ...flags, acceptsDatacenters: true }, (decision, wan) => {
        if (wan !== undefined) this.log(rankingHeaderLines(wan).join("\n"));
        this.log(rankingTable(decision, options));
        warnOfUnsetPrices(decision);
        return { ...rankingDocument(decision), ...(wan && wanJson(wan)) };
      });
    }
    const { kept, policy } = await recordDecision(args.policy, flags);
    return withReplay(kept.signed.record, policyLookupByHash([policy.bytes]), (replayed) => {
      this.log(replayed.ok ? rankingTable(replayed.decision, options) : decisionDetailsText(kept, replayed));
      this.log(`\nStored as decision ${kept.id}`);
      if (replayed.ok) warnOfUnsetPrices(replayed.decision);
      return decisionDocument(kept, replayed);
    });
  }
}
