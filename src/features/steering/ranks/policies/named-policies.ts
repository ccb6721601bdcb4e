/** Finds a policy by its name: the one that is stored in Consul KV, or else the one that is shipped. */
import { readFileSync } from "node:fs";
import type { ReadOptions } from "../../../../agents/consul/api.js";
import type { Evaluator } from "../../../../policy/evaluate/evaluator.js";
import { openPolicy } from "../../../../policy/open-policy.js";
import {
  POLICY_NAME_RULE,
  policyHash,
  type StoredPolicy,
  verifyStoredPolicy,
} from "../../../../policy/stored-policy.js";
import type { WasmHostOptions } from "../../../../policy/wasm/wasm-host.js";
import { problemText } from "../../../../policy/wording.js";
import type { StoredRecords } from "../../../placement/stored-records.js";
import { shippedPolicies } from "../../../placement/packaged-files.js";
import { PlacementError } from "../../../placement/placement-error.js";

export interface NamedPoliciesDeps {
  stored: Pick<StoredRecords, "policy" | "policies" | "policyBytes">;
  wasm: WasmHostOptions;
}

export class MissingPolicyError extends PlacementError {
  constructor(name: string) {
    super("invalid", `the policy ${name} is neither stored nor shipped. Store it with \`hypercore policy put FILE\``);
  }
}

/** Keeps policies open, because a WebAssembly module is large and runs in a worker thread. */
export class NamedPolicies {
  /** A shipped policy has no `record`. */
  readonly #open = new Map<string, { evaluator: Evaluator; record: StoredPolicy | undefined }>();

  constructor(private readonly deps: NamedPoliciesDeps) {}

  /** Returns the policy that has the name now. Rejects with PlacementError or ConsulError. */
  async open(name: string, options?: ReadOptions): Promise<Evaluator> {
    const record = await this.#readRecord(name, options);
    const before = this.#open.get(name);
    if (before !== undefined && before.record?.hash === record?.hash) return before.evaluator;
    const bytes = record === undefined ? readShipped(name) : await this.#readStored(name, record.hash, options);
    const opened = openPolicy(bytes, name, this.deps.wasm, true);
    if (!opened.ok) throw unusable(name, `is not valid: ${opened.problems.map(problemText).join("; ")}`);
    this.#open.set(name, { evaluator: opened.evaluator, record });
    await before?.evaluator.close?.();
    return opened.evaluator;
  }

  /** Rejects with ConsulError. */
  async storedNames(options?: ReadOptions): Promise<string[]> {
    return (await this.deps.stored.policies(options))
      .map(({ name }) => name)
      .filter((name) => POLICY_NAME_RULE.test(name));
  }

  /** Closes all policies except the `kept` ones. */
  async close(kept: readonly string[] = []): Promise<void> {
    for (const [name, { evaluator }] of this.#open) {
      if (kept.includes(name)) continue;
      this.#open.delete(name);
      await evaluator.close?.();
    }
  }

  async #readRecord(name: string, options?: ReadOptions): Promise<StoredPolicy | undefined> {
    const document = POLICY_NAME_RULE.test(name) ? await this.deps.stored.policy(name, options) : undefined;
    if (document === undefined) return undefined;
    const verified = verifyStoredPolicy(name, document);
    if (!verified.ok) throw unusable(name, `fails verification: ${verified.reason}: ${verified.detail}`);
    return verified.signed.record;
  }

  async #readStored(name: string, hash: string, options?: ReadOptions): Promise<Uint8Array> {
    const bytes = await this.deps.stored.policyBytes(hash, options);
    if (bytes === undefined || policyHash(bytes) !== hash)
      throw unusable(name, "is damaged in Consul KV. Store it again");
    return bytes;
  }
}

function readShipped(name: string): Uint8Array {
  const path = shippedPolicies().get(name);
  if (path === undefined) throw new MissingPolicyError(name);
  return readFileSync(path);
}

function unusable(name: string, problem: string): PlacementError {
  return new PlacementError("invalid", `the policy ${name} ${problem}`);
}
