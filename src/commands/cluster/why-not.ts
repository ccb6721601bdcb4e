import { Args, Flags } from "@oclif/core";
import type { PassedOverNode } from "../../agents/nomad/job-meta.js";
import type { Decision } from "../../policy/decide.js";
import { DECISION_ID_RULE } from "../../policy/decision/decision-document.js";
import { whyNot } from "../../policy/explain/why-not.js";
import { CommandError } from "../../cli/command/command-error.js";
import { findAndReplayDecision } from "../../cli/placement/decisions/stored-decision.js";
import { policyEvaluationFlags, policyFlag, withLiveDecision } from "../../cli/placement/decisions/live-decision.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { withPlacementSource } from "../../cli/sources/placement-source.js";
import { readNodes } from "../../cli/sources/source.js";
import { findNodeName } from "../../cli/sources/choose-nodes.js";
import { UsageError } from "../../cli/command/failure.js";
import type { SourceFlags } from "../../cli/command/flags/flags.js";
import { printable } from "../../cli/terminal/printable.js";
import { storedValuesText, whyNotDocument, whyNotText } from "../../cli/placement/decisions/ranking.js";
import { consulNameOf } from "../../cli/sources/nomad-names.js";

export default class ClusterWhyNot extends PlainCommand {
  static override summary = "Explain why a node is not the first choice, and what would change that.";
  static override description =
    "With --policy, the command uses the current measurements. " +
    "With DECISION, it uses the measurements that are stored with that decision. " +
    "It shows the values that would make the node the first choice. " +
    "Each of these values is exact, provided that all other values stay the same.";
  static override examples = this.examplesWith(
    "node-3 --policy low-latency",
    "node-3 3f2a6c0e91d84b7795e0c1a2b3d4e5f6",
  );
  static override args = {
    node: Args.string({ description: "Node name in Consul or Nomad.", required: true }),
    decision: Args.string({
      description: "Decision ID, or the ID or name of a workload. You cannot combine it with --policy.",
    }),
  };
  static override flags = { ...policyEvaluationFlags, policy: Flags.string(policyFlag) };

  async run() {
    const { args, flags } = await this.parse(ClusterWhyNot);
    const { policy } = flags;
    if ((args.decision === undefined) === (policy === undefined))
      throw new UsageError("name either a decision or a policy (--policy)");
    const show = async (decision: Decision, passedOver: readonly PassedOverNode[] = []): Promise<object> => {
      const names = [...decision.all(), ...passedOver, ...(decision.request.leftOut ?? [])].map(({ node }) => node);
      const name = findNodeName(names, args.node) ?? (await consulNameOf(args.node));
      const answer = await whyNot(decision, name);
      const reasonIn = (all: readonly PassedOverNode[] = []) => all.find(({ node }) => node === name)?.reason;
      const failure = reasonIn(passedOver);
      const refusal = failure ?? reasonIn(decision.request.leftOut) ?? null;
      if (answer === undefined && refusal === null)
        throw new UsageError(
          `there is no node ${JSON.stringify(name)}${policy === undefined ? " in this decision" : ""}`,
        );
      if (answer !== undefined) this.log(whyNotText(answer, decision));
      if (refusal !== null)
        this.log(printable(`${name} ${failure === undefined ? "was left out" : "could not run it"}: ${refusal}`));
      if (policy === undefined) this.log(storedValuesText(decision, Date.now()));
      return {
        ...(answer === undefined ? { schemaVersion: 1, node: name } : whyNotDocument(answer)),
        refusal,
        decidedAtMs: decision.nowMs,
      };
    };
    return policy === undefined
      ? showStoredDecision(args.decision ?? "", flags, show)
      : withLiveDecision(policy, flags, (decision) => show(decision));
  }
}

function showStoredDecision(
  id: string,
  options: SourceFlags,
  show: (decision: Decision, passedOver?: readonly PassedOverNode[]) => Promise<object>,
): Promise<object> {
  return withPlacementSource(options, async (source) => {
    const nodes = DECISION_ID_RULE.test(id) ? [] : await readNodes(source);
    return findAndReplayDecision(id, source, nodes, ({ workload }, replayed) => {
      if (replayed.ok && replayed.same) return show(replayed.decision, workload?.passedOver);
      const why = replayed.ok
        ? `is not the result of its own data: ${replayed.differences.join("; ")}`
        : `cannot be recomputed: ${replayed.reason}`;
      throw new CommandError("decision-verification", `decision ${id} ${why}`);
    });
  });
}
