import { writeFileSync } from "node:fs";
import { Args, Flags } from "@oclif/core";
import { policyHash } from "../../policy/stored-policy.js";
import { UsageError } from "../../cli/command/failure.js";
import { sourceFlags } from "../../cli/command/flags/flags.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { fetchStoredPolicy } from "../../cli/placement/policies/policy-source.js";
import { withPlacementSource } from "../../cli/sources/placement-source.js";
import { LogWriter } from "../../cli/terminal/printable.js";
import { storedPolicyDocument } from "../../cli/placement/policies/stored-policies.js";

export default class PolicyGet extends PlainCommand {
  static override summary = "Print or save a stored or shipped policy.";
  static override description =
    "The command verifies a stored policy's hash and signature. " +
    "If the policy is a WebAssembly module, you must save it with --output.";
  static override examples = this.examplesWith("low-latency", "short-queue --output module.wasm");
  static override args = {
    policy: Args.string({ description: "Name of the policy, or SHA-256 of a stored one.", required: true }),
  };
  static override flags = {
    ...sourceFlags,
    output: Flags.string({ summary: "Save the policy to this file. The file must not exist.", helpValue: "FILE" }),
  };
  protected override readonly acceptsLocalAgent = true;

  async run() {
    const { args, flags } = await this.parse(PolicyGet);
    const { bytes, signed } = await withPlacementSource(flags, ({ stored }) => fetchStoredPolicy(args.policy, stored));
    const isModule = bytes[0] === 0;
    if (flags.output !== undefined) writeNewFile(flags.output, bytes);
    else if (isModule && !this.jsonEnabled())
      throw new UsageError("this policy is a WebAssembly module. Save it to a file with --output.");
    else if (!this.jsonEnabled()) new LogWriter(process.stdout).write(bytes);
    return {
      schemaVersion: 1,
      ...(signed === undefined ? { hash: policyHash(bytes), sizeBytes: bytes.length } : storedPolicyDocument(signed)),
      base64: bytes.toBase64(),
    };
  }
}

function writeNewFile(path: string, bytes: Uint8Array): void {
  try {
    writeFileSync(path, bytes, { flag: "wx" });
  } catch (error) {
    throw new UsageError(`--output ${path}: ${(error as Error).message}`);
  }
}
