/** Defines the flags shared by the commands that read the cluster: data source, watching and output. */
import { Flags, type Interfaces } from "@oclif/core";
import { FAULT_LEVELS } from "../../../beacon/diagnosis/kinds.js";
import { TRUST_MODES } from "../../../beacon/trust/trust-policy.js";
import { parseDurationInRange } from "../../../runtime/settings/setting-values.js";
import { type SidecarFlags, sidecarFlags } from "./sidecar-flags.js";

export const repeatable = { multiple: true, multipleNonGreedy: true } as const;

const consulHelpGroup = { helpGroup: "CONSUL", dependsOn: ["consul"] };

/** The flags that make a command read and verify records directly from Consul (docs/explain/trust.md). */
const consulFlags = {
  consul: Flags.boolean({
    summary:
      "Use the Consul agent at CONSUL_HTTP_ADDR instead of a local sidecar. " +
      "On a workstation, you need --consul only together with --fail-on, --strict or another flag of this group.",
    helpGroup: "CONSUL",
  }),
  datacenter: Flags.string({
    summary: "Datacenter to read. Default: the Consul agent's datacenter.",
    helpValue: "NAME",
    ...consulHelpGroup,
  }),
  ...trustFlags(consulHelpGroup),
};

/** These flags choose the keys that a reader of Consul trusts. */
export function trustFlags(group: { helpGroup: string; dependsOn?: string[] }) {
  return {
    "trust-mode": Flags.option({
      summary:
        "Which node keys to trust: first-use (the pinned keys in Consul KV), allow-list, or open (no keys). Default: " +
        "first-use.",
      options: TRUST_MODES,
      ...group,
    })(),
    "operator-key": Flags.string({
      summary: "Public key of an operator who signs allow-lists: 64 hex digits or a file. Repeatable.",
      helpValue: "HEX|FILE",
      ...repeatable,
      ...group,
    }),
    "allow-list": Flags.file({
      summary: "File with a signed allow-list. If Consul KV has an older list, that list is ignored.",
      helpValue: "FILE",
      ...group,
    }),
  };
}
export type TrustFlags = Partial<Interfaces.InferredFlags<ReturnType<typeof trustFlags>>>;

/** The flags that choose whether a command reads from a sidecar or from Consul. */
export const sourceFlags = { ...sidecarFlags, ...consulFlags };
export type SourceFlags = SidecarFlags &
  Partial<Interfaces.InferredFlags<typeof consulFlags>> & {
    /** PlainCommand adds this function if the other flags allow a read from Consul without --consul. */
    fallsBackToConsul?: () => Promise<boolean>;
    /** PlainCommand adds this function if the user has named no sidecar, so that a refused call may go to Consul. */
    usesConsulIfRefused?: () => Promise<boolean>;
    /** A command sets this if it has `datacentersFlag`, and reads ClusterSource.wan. */
    acceptsDatacenters?: true | undefined;
  };

export const datacentersFlag = {
  datacenter: Flags.string({
    summary: "Datacenter to read, a list such as dc1,dc2, or `all`. Default: the Consul agent's datacenter.",
    helpValue: "NAMES",
    ...consulHelpGroup,
  }),
};

export const watchFlags = {
  watch: Flags.boolean({
    summary: "Repeat the command until Ctrl-C. With --json, each result is printed on one line.",
  }),
  interval: Flags.string({
    summary: "Refresh interval, such as 500ms or 2s. A number without a unit means seconds. Default: 5s.",
    helpValue: "TIME",
    dependsOn: ["watch"],
  }),
};

/** Every command that prints the status line has this flag. */
export const failOnFlag = {
  "fail-on": Flags.option({
    summary:
      "Exit with code 3 if the status line reports this level or a worse one, or if no sidecar runs. " +
      "The status line covers the whole cluster, even if you select nodes.",
    options: FAULT_LEVELS,
  })(),
};

const output = { char: "o", helpValue: "FILE" } as const;
export const requiredOutputFlag = { output: Flags.string({ ...output, summary: "Output file.", required: true }) };
export const optionalOutputFlag = {
  output: Flags.string({ ...output, summary: "Output file. Default: standard output." }),
};

/** The commands that verify run records take the trusted node keys from this flag. */
export const trustedKeysFlag = {
  trust: Flags.string({
    summary: "Public key of a node that you trust: 64 hex digits, or a file with keys (hex or PEM). Repeatable.",
    helpValue: "KEYS",
    ...repeatable,
    required: true,
  }),
};

/**
 * Parses --interval into milliseconds. The default is the sidecar's measurement interval, because nothing changes
 * faster than that. Throws SettingsError.
 */
export function parseIntervalMs(text = "5s"): number {
  return parseDurationInRange("--interval", text, { min: 100, max: 86_400_000 }, "s");
}
