import { existsSync } from "node:fs";
import { Args, Flags } from "@oclif/core";
import { allowListKey } from "../../beacon/records/consul-documents.js";
import { DAY_MS } from "../../base/text/time-text.js";
import { readStoredScope } from "../../features/placement/install/stored-scope.js";
import { readPins } from "../../sidecar/watch/catalog.js";
import { readOperatorKeys } from "../../runtime/settings/key-files.js";
import { repeatable } from "../../cli/command/flags/flags.js";
import { putAllowListDocument, readCurrentKeys } from "../../cli/trust/trust-records.js";
import { readAllowListDocument } from "../../cli/sources/allow-list-document.js";
import { nodesToAllow, signAllowList, unknownOperatorWarnings } from "../../cli/trust/allow-list-signing.js";
import { parseNodeName } from "../../cli/trust/trust-command.js";
import { consulFlags, ConsulCommand } from "../../cli/sources/consul-command.js";
import { CommandError } from "../../cli/command/command-error.js";
import { UsageError } from "../../cli/command/failure.js";
import {
  createOperatorKey,
  defaultOperatorFile,
  readLastAllowList,
  readOperatorKey,
  writeLastAllowList,
} from "../../cli/trust/operator-file.js";
import { catchStateError } from "../../cli/trust/local-pins.js";
import { allowListChangeDocument, allowListChangeText } from "../../cli/trust/allow-list-change.js";

export default class TrustAllow extends ConsulCommand {
  static override summary = "Approve a node's key cluster-wide, for example after a reinstall.";
  static override description =
    "The command signs the allow-list and stores it in Consul KV. " +
    "Each sidecar that knows your operator key then requires the listed key for that node. " +
    "`hypercore install` gives that operator key to the sidecars. " +
    "In the default trust mode, nodes that are not on the list are not affected. " +
    "If the cluster has neither an install nor a list, and you have no operator key, the command creates one.\n\n" +
    "Give each node as NODE=KEY or as NODE. " +
    "Without KEY, the node is added with its pinned key from Consul KV. " +
    "Compare the printed key ID with the output of `hypercore identity show` on the node.\n\n" +
    "The signed list is also saved next to the operator key, as FILE.list. " +
    "You can pass this file to new sidecars with --allow-list. See docs/how-to/manage-keys.md for the steps.";
  static override examples = this.examplesWith(
    "node-3=817f01133a197f3304801662e6f3ac0d22e77de3ed008f792568a5a96d7476cc",
    "--new-key --key-file operator.pem",
    "--pinned --key-file operator.pem --dry-run",
    "node-4 --remove node-2 --key-file operator.pem",
    "--expires-days 90 --key-file operator.pem",
    "--key-file new.pem --operator-key old.pem.pub",
  );
  static override strict = false;
  static override args = { nodes: Args.string({ description: "Nodes to add, each as NODE or NODE=KEY." }) };
  static override flags = {
    "key-file": Flags.string({
      summary: "File with the private operator key (PEM). Default: hypercore-ibrl/operator.pem in ~/.config.",
      helpValue: "FILE",
    }),
    "new-key": Flags.boolean({
      summary: "Only create the operator key in --key-file, and its public key in FILE.pub.",
      exclusive: ["pinned", "remove", "dry-run"],
    }),
    pinned: Flags.boolean({ summary: "Add all nodes that have a pinned key in Consul KV." }),
    remove: Flags.string({
      summary: "Node to remove from the allow-list. Repeatable.",
      ...repeatable,
      helpValue: "NODE",
    }),
    "expires-days": Flags.integer({
      summary:
        "Days until the allow-list expires, or 0 for never. After it expires, no node is trusted. Default: " +
        "keep the current expiry date.",
      min: 0,
      max: 36_500,
    }),
    "operator-key": Flags.string({
      summary: "Public key of another operator whose allow-list you want to edit or sign. Repeatable.",
      ...repeatable,
      helpValue: "HEX|FILE",
    }),
    replace: Flags.boolean({ summary: "Replace the stored allow-list even if an unknown operator signed it." }),
    "dry-run": Flags.boolean({ summary: "Show what would change, without writing anything." }),
    ...consulFlags,
  };

  async run() {
    const { argv, flags } = await this.parse(TrustAllow);
    const path = flags["key-file"] ?? defaultOperatorFile();
    if (flags["new-key"]) return this.#createAndPrintOperatorKey(path);
    const remove = (flags.remove ?? []).map(parseNodeName);
    const days = flags["expires-days"];
    const onlySigns = argv.length === 0 && !flags.pinned && remove.length === 0 && days === undefined;
    if (onlySigns && (flags["operator-key"] === undefined || flags.replace))
      throw new UsageError("nothing to do: give nodes, --pinned, --remove or --expires-days");
    return this.withConsul(flags.datacenter, async (consul, datacenter) => {
      const given = argv as string[];
      const withoutKey = given.filter((text) => !text.includes("=")).map(parseNodeName);
      const [stored, { pins }, present, install] = await Promise.all([
        readAllowListDocument(consul, datacenter, { consistency: "consistent" }),
        readPins(consul, datacenter, { consistency: "consistent" }, { nodes: flags.pinned ? undefined : withoutKey }),
        readCurrentKeys(consul, datacenter, withoutKey),
        // A token may be too narrow for this key. That matters only if the command would have to create an operator key.
        readStoredScope(consul, datacenter, { datacenter }).catch((error: unknown) => {
          if (!existsSync(path)) throw error;
        }),
      ]);
      if (!existsSync(path) && install !== undefined) throw missingKeyError(path);
      if (onlySigns && stored === null) throw new CommandError("not-found", "Consul KV has no allow-list to sign.");
      const add = nodesToAllow(given, flags.pinned, pins, present);
      // A key is created only if KV has no list, because an existing list belongs to an operator who already has one.
      const isFirst = stored === null && !flags["dry-run"] && !existsSync(path);
      const operator = isFirst ? createOperatorKey(path) : readOperatorKey(path);
      const operatorKey = operator.publicKey.toHex();
      const nowMs = Date.now();
      const signed = signAllowList({
        operator,
        datacenter,
        nowMs,
        others: readOperatorKeys(flags["operator-key"] ?? []),
        last: readLastAllowList(path),
        inCluster: stored?.document ?? null,
        replace: flags.replace,
        edit: {
          add,
          remove,
          ...(days === undefined ? {} : { expiresAtMs: days === 0 ? null : nowMs + days * DAY_MS }),
        },
      });
      const written = flags["dry-run"] ? null : signed.document;
      let refusal: string | null = null;
      if (written !== null) {
        await putAllowListDocument(consul, datacenter, written, stored?.modifyIndex ?? null);
        refusal = catchStateError(() => writeLastAllowList(path, written));
      }
      if (refusal !== null) process.exitCode = 1;
      const warnings = [
        ...signed.warnings,
        ...unknownOperatorWarnings(operatorKey, path, install?.scope?.operatorKeys),
        ...(refusal === null ? [] : [`the list is stored in Consul KV, but not on this node. ${refusal}`]),
      ];
      const document = allowListChangeDocument(signed, operatorKey, written !== null, warnings);
      for (const warning of warnings) this.logToStderr(`warning: ${warning}`);
      this.log(
        allowListChangeText(document, `${allowListKey(datacenter)}${refusal === null ? ` and ${path}.list` : ""}`),
      );
      if (isFirst)
        this.log(`Created ${path}. The list applies to sidecars that are started with --operator-key ${operatorKey}`);
      return document;
    });
  }

  #createAndPrintOperatorKey(path: string) {
    const operatorKey = createOperatorKey(path).publicKey.toHex();
    this.log(
      `Created ${path} (private, do not store it on a node) and ${path}.pub:\n${operatorKey}\n` +
        "Start the sidecars with this --operator-key, or pass it to `hypercore install --set operator-key=KEY`. " +
        "Then `hypercore trust allow NODE=KEY` says which key a node has.",
    );
    return { schemaVersion: 1, operatorKey };
  }
}

/** An install gives the sidecars an operator key, and they would ignore a list that a new one signs. */
function missingKeyError(path: string): CommandError {
  return new CommandError(
    "no-operator-key",
    [
      `${path} does not exist, and the sidecars accept only the operator key that \`hypercore install\` gave them.`,
      "Get ~/.config/hypercore-ibrl/operator.pem from the person who installed IBRL, and pass it with --key-file.",
      "If that key is lost, create one with `hypercore trust allow --new-key`, " +
        "and install it with `hypercore install --set operator-key=KEY`.",
      'If you have an allow-list, follow "Replace the operator key" in docs/how-to/manage-keys.md instead.',
    ].join("\n"),
  );
}
