import { Args, Flags } from "@oclif/core";
import { runUntilInterrupted } from "../cli/command/daemon.js";
import { EXIT, UsageError } from "../cli/command/failure.js";
import { PlainCommand } from "../cli/command/plain-command.js";
import { failsOn } from "../cli/listings/listing.js";
import { repeatable } from "../cli/command/flags/flags.js";
import { openConsul } from "../cli/sources/source.js";
import { stdoutTableOptions } from "../cli/terminal/columns.js";
import { progressLine } from "../cli/terminal/progress.js";
import { FAULT_LEVELS } from "../beacon/diagnosis/kinds.js";
import { parseDurationInRange } from "../runtime/settings/setting-values.js";

const DURATION_RANGE_MS = { min: 1_000, max: 86_400_000 };

export default class Doctor extends PlainCommand {
  static override summary = "Test the network to each Consul member, without any sidecar.";
  static override description =
    "Run the command on a host that has a Consul agent. " +
    "The command tests the path from that host to each Consul member. " +
    "The tests cover loss, round-trip time, large packets, several paths, TCP, and the servers' RPC ports. " +
    "A run takes about a minute, needs no root, and changes nothing. Ctrl-C prints the results so far.\n\n" +
    "The command reads the same CONSUL_* and NOMAD_* variables as the consul and nomad commands. " +
    "If Consul has ACLs, the token needs agent:read and node:read. " +
    "If gossip is encrypted, give the gossip key. Without the key, the command tests only TCP.";
  static override examples = PlainCommand.examplesWith(
    "",
    "--gossip-key-file /etc/consul.d/consul.hcl",
    "node-3 node-7 --for 5m",
  );
  static override args = {
    node: Args.string({ description: "Test only these members.", multiple: true }),
  };
  static override flags = {
    node: Flags.string({ summary: "Test only this member. Repeatable.", helpValue: "NAME", ...repeatable }),
    all: Flags.boolean({
      summary: "Test all members. Default: at most 50, which are the servers, the failed members and a sample.",
    }),
    for: Flags.string({
      summary:
        "How long to test, such as 5m. A longer test can detect a lower loss rate. " +
        "Default: about a minute per 60 members.",
      helpValue: "TIME",
    }),
    "gossip-key-file": Flags.string({
      summary: "File with the gossip key: the key alone, Consul's configuration, or the agent's serf/local.keyring.",
      helpValue: "FILE",
    }),
    "gossip-key-env": Flags.string({
      summary: "Name of an environment variable with the gossip key.",
      helpValue: "VARIABLE",
      exclusive: ["gossip-key-file"],
    }),
    "fail-on": Flags.option({
      summary: "Exit with code 3 if the result has this level or a worse one.",
      options: FAULT_LEVELS,
    })(),
  };

  async run() {
    const { flags } = await this.parse(Doctor);
    const names = flags.node ?? [];
    if (flags.all && names.length > 0) throw new UsageError("Give either --all or the names of members.");
    const durationMs =
      flags.for === undefined ? undefined : parseDurationInRange("--for", flags.for, DURATION_RANGE_MS, "s");
    const [{ examine }, { readKeyring }, view, { connectNomad }, { nomadSettingsFrom }] = await Promise.all([
      import("../cli/doctor/examine.js"),
      import("../cli/doctor/gossip/keyring.js"),
      import("../cli/doctor/output.js"),
      import("../agents/nomad/connect.js"),
      import("../agents/nomad/settings.js"),
    ]);
    const keys = readKeyring({ file: flags["gossip-key-file"], variable: flags["gossip-key-env"] }, process.env);
    const nomad = connectNomad(nomadSettingsFrom(process.env));
    const { consul } = await openConsul(undefined);
    let line = progressLine(process.stderr, `Asking Consul at ${consul.address}`);
    const examination = await runUntilInterrupted((signal) =>
      examine(
        {
          consul,
          nomad,
          keys,
          names,
          isAll: flags.all,
          durationMs,
          onStart: (key) => {
            // A user at a terminal need not wait a minute to learn that the key is missing.
            const warning = process.stderr.isTTY ? view.keyWarning(key, process.stderr.columns || Infinity) : undefined;
            line.end();
            if (warning !== undefined) this.logToStderr(`${warning}\n`);
            line = progressLine(process.stderr, "Testing");
          },
          onProgress: (progress) => line.update(view.progressText(progress)),
        },
        signal,
      ),
    ).finally(() => {
      line.end();
      consul.close();
    });
    const document = view.doctorDocument(examination);
    this.log(view.doctorText(examination, stdoutTableOptions()));
    if (failsOn(flags["fail-on"], document.verdict)) {
      this.logToStderr(`--fail-on: the network is ${document.verdict.level}`);
      process.exitCode = EXIT.verification;
    }
    return document;
  }
}
