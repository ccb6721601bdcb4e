import { Args, Flags } from "@oclif/core";
import { FINDING_KINDS } from "../../beacon/diagnosis/kinds.js";
import { findingText } from "../../beacon/diagnosis/wording.js";
import { UsageError } from "../../cli/command/failure.js";
import { consulFlags, ConsulCommand } from "../../cli/sources/consul-command.js";
import { parseFor, parseKind, parseMeta, parseReason, parseUpTo } from "../../cli/silences/silence-flags.js";
import { printable } from "../../cli/terminal/printable.js";
import { addedSilenceText } from "../../cli/silences/silence-view.js";
import { silenceJson } from "../../cli/faults/verdict-json.js";
import { repeatable } from "../../cli/command/flags/flags.js";

export default class SilenceAdd extends ConsulCommand {
  static override summary = "Stop the alerts for one kind of fault on a node, link or group.";
  static override description =
    "Name one node or both ends of a link, or use --meta or --cluster. " +
    "A silenced fault is still listed, and jobs still avoid the node. " +
    "You still get an alert for a fault of another kind, or for a fault that is worse than --up-to. " +
    "A new silence replaces an existing silence for the same nodes and kind.\n\n" +
    "Your Consul token needs the roles `reader` and `operator`.";
  static override examples = this.examplesWith(
    'node-3 --kind loss --for 2d --reason "cable ordered"',
    "node-1 node-4 --kind slow --up-to 200ms --for 12h",
    '--meta lifecycle=spot --kind no-answer --accept --reason "spot nodes vanish"',
  );
  static override args = {
    node: Args.string({ description: "Node name in Consul or Nomad." }),
    peer: Args.string({ description: "Other end of the link. Without it, the silence is for the node." }),
  };
  static override flags = {
    meta: Flags.string({
      summary: "Silence all nodes with this Consul metadata. If you repeat the flag, a node must match all.",
      helpValue: "KEY=VALUE",
      ...repeatable,
    }),
    cluster: Flags.boolean({ summary: "Silence this kind of fault everywhere in the cluster." }),
    kind: Flags.string({
      summary: "Kind of fault. Default: the kind of the current fault on that node or link.",
      description: `The kinds are ${FINDING_KINDS.join(", ")}. A node that is down has the kind no-answer.`,
      helpValue: "KIND",
    }),
    for: Flags.string({ summary: "How long the silence lasts, such as 90m or 2d.", helpValue: "DURATION" }),
    reason: Flags.string({ summary: "Reason, which is shown beside the fault.", helpValue: "TEXT" }),
    "up-to": Flags.string({
      summary: "Worst value to silence, such as 30%, 200ms or 1400 (bytes). Default: three times the current value.",
      helpValue: "FIGURE",
    }),
    accept: Flags.boolean({
      summary:
        "Accept the fault as normal. " +
        "Consul's check, the service's tags and placement then count the node as good. " +
        "With this flag, --for is optional.",
    }),
    ...consulFlags,
  };

  async run() {
    const { args, flags } = await this.parse(SilenceAdd);
    const nodes = [args.node, args.peer].filter((name) => name !== undefined);
    if ([nodes.length > 0, flags.meta !== undefined, flags.cluster].filter(Boolean).length !== 1)
      throw new UsageError("Name one place: a node, the two nodes of a link, --meta KEY=VALUE or --cluster.");
    const kind = flags.kind === undefined ? undefined : parseKind(flags.kind);
    const request = {
      nodes,
      meta: flags.meta && parseMeta(flags.meta),
      kind,
      upTo: flags["up-to"],
      forMs: parseFor(flags.for, flags.accept),
      reason: parseReason(flags.reason),
      mode: flags.accept ? "accepted" : "silenced",
    } as const;
    // A wrong figure is reported before Consul is asked.
    if (kind !== undefined && request.upTo !== undefined) parseUpTo(request.upTo, kind);
    const { addSilence } = await import("../../cli/silences/add-silence.js");
    const { silence, ...effect } = await this.withConsul(flags.datacenter, (consul, datacenter) =>
      addSilence(consul, datacenter, request),
    );
    this.log(addedSilenceText(silence, effect));
    const [covered, uncovered] = [effect.covered, effect.uncovered].map((findings) =>
      findings.map((one) => ({
        kind: one.kind,
        scope: one.scope,
        nodes: one.nodes,
        text: printable(findingText(one)),
      })),
    );
    return { schemaVersion: 1, silence: silenceJson(silence), replaced: effect.replaced, covered, uncovered };
  }
}
