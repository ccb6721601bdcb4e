import { Flags, type Interfaces } from "@oclif/core";
import { UsageError } from "../cli/command/failure.js";
import { PlainCommand } from "../cli/command/plain-command.js";
import { repeatable } from "../cli/command/flags/flags.js";
import { CHOICE_FLAGS, choicesIn, list, splitNames, text, toggle } from "../cli/install/install-choices.js";
import type { InstallRequest } from "../cli/install/plan/choices.js";

/** Each of these flags is short for `--set SETTING=VALUE`. */
const SETTING_OF_FLAG = {
  "beacon-price": "beacon-price",
  "beacon-price-to": "beacon-price-to",
  "beacon-price-from": "beacon-price-from",
  "traffic-meter": "traffic-meter",
  "beacon-events": "beacon-events",
  "notify-url-file": "notify-url-file",
  "nomad-policies": "nomad-policies",
  rebalance: "rebalance",
  "rebalance-except": "rebalance-except",
  "client-consul-addr": "consul-http-addr",
  "client-consul-ca": "consul-ca-file",
  "client-consul-cert": "consul-client-cert",
  "client-consul-key": "consul-client-key",
} as const;

const port = (summary: string) =>
  Flags.integer({ helpGroup: "Settings", helpValue: "PORT", summary, min: 1_024, max: 65_535 });

export default class Install extends PlainCommand {
  static override summary = "Install IBRL on a Nomad cluster, or change or update it.";
  static override description =
    "The command reads the CONSUL_* and NOMAD_* variables, and needs management tokens if there are ACLs. It shows a plan, " +
    "asks for confirmation, and waits until each client has a trusted sidecar and a rank.\n\n" +
    "Your options are saved in Nomad, so later runs need only the flags that you want to change. " +
    "An empty value restores a default. " +
    "Run the command again to install a new release, or to add a new client. See docs/how-to/install-as-nomad-job.md.";
  static override examples = this.examplesWith(
    "",
    "--rebalance shop --rebalance-except shop/postgres",
    "--beacon-price 0.09 --beacon-price-to same-zone=0,other-zone=0.01 --zone-from-datacenter",
    "--url https://files.example.com/hypercore-ibrl-linux-x64.tar.gz --yes",
    "--set nomad-eligibility=on --dry-run --output ibrl/",
  );
  static override flags = {
    yes: Flags.boolean({ char: "y", summary: "Do not ask for confirmation." }),
    "dry-run": Flags.boolean({ summary: "Only show the plan.", exclusive: ["yes"] }),
    output: Flags.string({
      summary: "With --dry-run, write the jobs, their variables and the ACL policies into this directory.",
      helpValue: "DIR",
      dependsOn: ["dry-run"],
    }),
    timeout: Flags.integer({
      summary: "Give up if no client makes progress for this many seconds.",
      helpValue: "SECONDS",
      default: 180,
      min: 10,
    }),

    "beacon-price": text("Settings", "PRICE", "Price of each node's traffic, in US dollars per GB."),
    "beacon-price-to": text("Settings", "PRICES", "Prices by destination, such as same-zone=0,internet=0.09."),
    "beacon-price-from": text("Settings", "PRICES", "Prices of incoming traffic, such as all=0."),
    "zone-from-datacenter": toggle("Settings", "Use the Nomad datacenter as the zone of a node that has none."),
    "traffic-meter": text("Settings", "nft|off", "Count each job's traffic. Default: off."),
    "beacon-events": text("Settings", "on|off", "Also send beacons as Consul events. Default: off."),
    "notify-url-file": text("Settings", "PATH", "File with the URL of the webhook for incidents."),
    "grpc-port": port("Port of the gRPC API. Default: 8000."),
    "http-port": port("Port of the web UI and the metrics. Default: 8001."),
    "probe-port": port("Port for probes. Default: 8862."),
    set: list(
      "Settings",
      "NAME=VALUE",
      "Setting of `hypercore sidecar` for all clients. If it names a file, the file is stored in Nomad.",
    ),

    "nomad-policies": text(
      "Placement",
      "NAMES",
      "Placement policies to rank the clients by. Default: cost-optimized,*.",
    ),
    rebalance: list(
      "Placement",
      "NAMESPACE[/JOB]",
      "Jobs to spread out again after an outage or a drain, with * as a wildcard. Replaces the stored list.",
    ),
    "rebalance-except": list(
      "Placement",
      "NAMESPACE[/JOB]",
      "Jobs that are never rebalanced, even if they ask for it. Replaces the stored list.",
    ),

    exclude: list("Clients", "CLIENT", "Name or ID of a client that gets no sidecar. Replaces the stored list."),
    "client-consul-addr": text(
      "Clients",
      "URL",
      "Address at which each client reaches its Consul agent. Default: loopback.",
    ),
    "client-consul-ca": text(
      "Clients",
      "PATH",
      "CA certificates of the clients' Consul agents. Default: those from CONSUL_CACERT and auto_encrypt.",
    ),
    "client-consul-cert": text("Clients", "PATH", "Client certificate that the tasks present to Consul."),
    "client-consul-key": text("Clients", "PATH", "Private key of that certificate."),

    url: list(
      "Program",
      "URL",
      "Permanent address from which the clients download the tarball, one for each architecture.",
    ),
    sha256: Flags.string({
      helpGroup: "Program",
      helpValue: "SUM",
      summary: "Checksum for each --url. Default: computed by downloading the file to this machine.",
      dependsOn: ["url"],
      ...repeatable,
    }),
    upload: Flags.boolean({
      helpGroup: "Program",
      summary: "Upload the program to each client. This is the default of a new install.",
      exclusive: ["url"],
    }),
    downgrade: Flags.boolean({ helpGroup: "Program", summary: "Allow this command to replace a newer release." }),

    ...CHOICE_FLAGS,
  };

  async run() {
    const { flags } = await this.parse(Install);
    const { runInstall } = await import("../cli/install/run-install.js");
    const output = { log: (line: string) => this.log(line), note: (line: string) => this.logToStderr(line) };
    const document = await runInstall(requestOf(flags, this.config.version), flags, output);
    if (document.problems.length > 0) process.exitCode = 1;
    return document;
  }
}

function requestOf(flags: Interfaces.InferredFlags<typeof Install.flags>, release: string): InstallRequest {
  const settings = new Map<string, string>();
  for (const [flag, name] of Object.entries(SETTING_OF_FLAG)) {
    const value = flags[flag as keyof typeof SETTING_OF_FLAG];
    if (value !== undefined) settings.set(name, Array.isArray(value) ? splitNames(value).join() : value);
  }
  if (flags["zone-from-datacenter"] !== undefined)
    settings.set("fallback-zone", flags["zone-from-datacenter"] ? "${node.datacenter}" : "");
  for (const assignment of flags.set ?? []) {
    const [, name, value] = /^(?:--)?([\w-]+)=(.*)$/s.exec(assignment) ?? [];
    if (name === undefined || value === undefined)
      throw new UsageError("--set must be NAME=VALUE, such as log-level=debug.");
    settings.set(name, value);
  }
  return {
    release,
    mayDowngrade: flags.downgrade,
    settings,
    ports: { grpc: flags["grpc-port"], http: flags["http-port"], probe: flags["probe-port"] },
    exclude: flags.exclude && splitNames(flags.exclude),
    choices: { ...choicesIn(flags), ...(flags.upload && { downloads: [] }) },
  };
}
