/** Lets a sidecar continue with the key of an earlier sidecar on this host, which its peers have pinned. */
import type { Logger } from "pino";
import { undefinedOnError } from "../../../agents/agent-error.js";
import type { CatalogNode, ConsulApi } from "../../../agents/consul/api.js";
import type { CoreSettings } from "../../../runtime/settings.js";
import { readIdentity } from "../../disk/identity.js";
import { readOwnRotations } from "../../disk/rotation-files.js";
import type { Self } from "../../self/self.js";
import type { JobHandover } from "./own-pin.js";

/** The CLI supplies these functions, because it knows where earlier sidecars kept their keys. */
export interface FormerKey {
  /** Copies the key into the state directory. Resolves to undefined if it finds none (cli/local/former-key.ts). */
  copy: (publicKeyHex: string, stateDir: string) => Promise<{ from: string; epoch: number } | undefined>;
  /** Tells `identity adopt` which key to hand over. It is set only in a Nomad job (cli/local/key-handover.ts). */
  awaitKey?: (publicKeyHex: string | undefined) => void;
}

export interface KeyRecoveryDeps {
  consul: Pick<ConsulApi, "nodeEntry">;
  logger: Pick<Logger, "info">;
  self: Pick<Self, "identity" | "rotations" | "epoch">;
  formerKey: FormerKey | undefined;
  stateDir: string;
  trustMode: CoreSettings["trustMode"];
}

export class KeyRecovery {
  constructor(private readonly deps: KeyRecoveryDeps) {}

  /** Switches to this key (lower-case hex) if another state directory on this host has it. Rejects with StateError. */
  readonly recoverKey = async (publicKeyHex: string): Promise<void> => {
    const { formerKey, stateDir, self, logger } = this.deps;
    const former = await formerKey?.copy(publicKeyHex, stateDir);
    if (former === undefined) return;
    const identity = readIdentity(stateDir);
    if (identity === null) return;
    self.identity = identity;
    self.rotations = readOwnRotations(stateDir);
    self.epoch.raiseAbove(former.epoch);
    logger.info(former, "a sidecar ran on this host before: continuing with its key");
  };

  /** Returns undefined unless the sidecar runs as a Nomad job. */
  get job(): JobHandover | undefined {
    const awaitKey = this.deps.formerKey?.awaitKey;
    if (awaitKey === undefined) return undefined;
    return { awaitKey, isUnchangedSince: (node, index, signal) => this.#isUnchangedSince(node, index, signal) };
  }

  /**
   * A rebuilt machine's agent has another node ID, so its catalog entry is newer than the pin. This check decides only
   * whether the sidecar waits, never who is trusted.
   */
  async #isUnchangedSince({ node, nodeId }: CatalogNode, index: string, signal: AbortSignal): Promise<boolean> {
    // In open mode, peers expect no particular key.
    if (this.deps.trustMode === "open") return false;
    const entry = await undefinedOnError("permission", this.deps.consul.nodeEntry(node, { signal }));
    return entry?.nodeId === nodeId && entry.modifyIndex < Number(index);
  }
}
