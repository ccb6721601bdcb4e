import { randomBytes } from "node:crypto";
import { Args, Flags } from "@oclif/core";
import {
  type ExpectedAttestation,
  ATTESTATION_TYPES,
  checkAttestation,
  NONCE_BYTES,
} from "../../beacon/trust/attestation.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import { CommandError } from "../../cli/command/command-error.js";
import { UsageError } from "../../cli/command/failure.js";
import { readOptionsFromFlags, sidecarFlags } from "../../cli/command/flags/sidecar-flags.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { attestationDocument, attestationText } from "../../cli/trust/attestation.js";
import { SIDECAR_TASK_HELP } from "../../cli/command/task-advice.js";

/**
 * The attestation is requested again if the node signs a newer state record before the command has read the one that
 * was attested.
 */
const MAX_ATTEMPTS = 5;

const verificationError = (code: string, detail: string) =>
  new CommandError(code, `the signed answer fails verification: ${code}: ${detail}`);

export default class TrustAttest extends PlainCommand {
  static override summary = "Request a fresh signed attestation from a sidecar, and verify it.";
  static override description =
    "The sidecar signs a random number (a nonce), so that an old attestation cannot be replayed. " +
    "The attestation proves that the sidecar currently has the node's key, and which workloads it reports. " +
    "docs/how-to/verify.md explains how to use it." +
    SIDECAR_TASK_HELP;
  static override examples = this.examplesWith("", "--type STATE_HASH --json", "ibrl-82f3e9c695dc6b8d1b11");
  static override args = {
    workload: Args.string({ description: "Nomad job ID or allocation ID of a workload on the node." }),
  };
  static override flags = {
    ...sidecarFlags,
    type: Flags.option({
      summary: "What the sidecar attests. Default: NODE_IDENTITY, or WORKLOAD if you name a workload.",
      options: ATTESTATION_TYPES,
    })(),
    workload: Flags.string({ summary: "Nomad job ID or allocation ID of a workload on the node.", helpValue: "ID" }),
    nonce: Flags.string({
      summary:
        `Nonce for the sidecar to sign: ${2 * NONCE_BYTES.min} to ${2 * NONCE_BYTES.max} hex digits. Default: ` +
        "random.",
      helpValue: "HEX",
    }),
  };

  async run() {
    const { flags } = await this.parse(TrustAttest);
    const at = readOptionsFromFlags(flags);
    const [{ requestAttestation, listNodes }, { certificateHash }] = await Promise.all([
      import("../../api/client/client.js"),
      import("../../api/guard/certificate-identity.js"),
    ]);
    const asked: ExpectedAttestation = omitUndefined({
      ...requestFromFlags(flags),
      audience: certificateHash(at.tls?.cert),
    });
    for (let attempt = 1; ; attempt += 1) {
      const { nodeId, sealed } = await requestAttestation(asked, at);
      const view = (await listNodes(at)).find(({ id }) => id === nodeId);
      if (view?.state === undefined)
        throw verificationError(
          "unknown-node",
          `the sidecar has no signed record of its node ${JSON.stringify(nodeId)}${view?.detail === undefined ? "" : `: ${view.detail}`}`,
        );
      const checked = checkAttestation(
        sealed,
        asked,
        { nowMs: Date.now(), datacenter: view.datacenter, node: view.name },
        view.state,
      );
      if (checked.ok) return this.show(attestationDocument(checked.verified, view.trust), attestationText);
      if (checked.reason !== "superseded" || attempt === MAX_ATTEMPTS)
        throw verificationError(checked.reason, checked.detail);
    }
  }
}

/** Builds the attestation request from the flags. Throws UsageError. */
function requestFromFlags({
  type,
  workload,
  nonce = randomBytes(32).toString("hex"),
}: {
  [name in "type" | "workload" | "nonce"]?: ExpectedAttestation[name] | undefined;
}) {
  const digits = nonce.length;
  if (!/^(?:[0-9a-f]{2})+$/i.test(nonce) || digits < 2 * NONCE_BYTES.min || digits > 2 * NONCE_BYTES.max)
    throw new UsageError(`--nonce must be ${2 * NONCE_BYTES.min} to ${2 * NONCE_BYTES.max} hex digits, an even number`);
  const chosen = type ?? (workload === undefined ? "NODE_IDENTITY" : "WORKLOAD");
  if ((chosen === "WORKLOAD") !== (workload !== undefined))
    throw new UsageError("--type WORKLOAD needs --workload ID, and --workload is only for this type");
  return { type: chosen, nonce: nonce.toLowerCase(), workload };
}
