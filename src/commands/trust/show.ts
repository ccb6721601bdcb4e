import { Args } from "@oclif/core";
import { verifyAllowList } from "../../beacon/trust/allow-list.js";
import { readPin } from "../../cli/trust/trust-records.js";
import { readAllowListDocument } from "../../cli/sources/allow-list-document.js";
import { sourceFlags } from "../../cli/command/flags/flags.js";
import { selectNodes } from "../../cli/sources/choose-nodes.js";
import { readNodes, withSource } from "../../cli/sources/source.js";
import { ConsulCommand } from "../../cli/sources/consul-command.js";
import { type TrustRecords, trustShowText, trustShowDocument } from "../../cli/trust/trust-list.js";
import { withNomadName } from "../../cli/sources/nomad-names.js";

export default class TrustShow extends ConsulCommand {
  static override summary = "Show a node's trust state and keys, and how to fix any problem.";
  static override examples = this.examplesWith("node-3", "node-3 --consul --json");
  static override args = {
    node: Args.string({
      required: true,
      description: "Node name, node ID or key ID (at least 4 characters of an ID).",
    }),
  };
  static override flags = sourceFlags;

  async run() {
    const { args, flags } = await this.parse(TrustShow);
    const nodes = await withSource(flags, readNodes);
    const [view] = selectNodes(nodes, [await withNomadName(nodes, args.node)]);
    if (view === undefined) throw new Error("the selected node is missing");
    // Consul can be unreachable while the sidecar responds, so a failed read is shown instead of thrown.
    const problem = ({ message }: Error) => ({ problem: message });
    const records = await this.withConsul(view.datacenter, async (consul, datacenter): Promise<TrustRecords> => {
      const [pin, list] = await Promise.all([
        readPin(consul, datacenter, view.name).then(
          (stored) => ({ publicKey: stored?.pin?.publicKey ?? null }),
          problem,
        ),
        readAllowListDocument(consul, datacenter).then(
          (stored) => (stored === null ? null : allowListEntryOf(stored.document, datacenter, view.name)),
          problem,
        ),
      ]);
      return { pin, list };
    });
    this.log(trustShowText(view, records));
    return trustShowDocument(view, records);
  }
}

function allowListEntryOf(document: Uint8Array, datacenter: string, node: string): TrustRecords["list"] {
  const opened = verifyAllowList(document, datacenter);
  if (!opened.ok) return { problem: `${opened.reason}: ${opened.detail}` };
  const { record, key } = opened.signed;
  return {
    serial: record.serial,
    signedBy: key.hex,
    publicKey: record.nodes.find((each) => each.node === node)?.publicKey ?? null,
  };
}
