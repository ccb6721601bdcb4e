/** Lets a sidecar continue with the key of an earlier sidecar on this host, which its peers have pinned. */
import type { Logger } from "pino";
import { undefinedOnError } from "../../../agents/agent-error.js";
import type { CatalogNode, ConsulApi } from "../../../agents/consul/api.js";
import type { CoreSettings } from "../../../runtime/settings/settings.js";
import { readIdentity } from "../../disk/identity.js";
import { readOwnRotations } from "../../disk/rotation-files.js";
import type { Self } from "../../self/self.js";
import type { JobKeyHandover } from "./own-pin.js";

/**
 * The functions that fetch the key of an earlier sidecar on this host. The CLI supplies them, because it knows where
 * such keys are kept.
 */
export interface FormerKeySource {
  /** Copies the key into the state directory. Resolves to undefined if it finds none (cli/identity/adopt-state.ts). */
  copy: (publicKeyHex: string, stateDir: string) => Promise<{ from: string; epoch: number } | undefined>;
  /**
   * Tells the command `hypercore identity adopt` which key this sidecar waits for. The function is set only if the
   * sidecar runs as a Nomad job (cli/identity/key-handover.ts).
   */
  awaitKey?: (publicKeyHex: string | undefined) => void;
}

export interface KeyRecoveryDeps {
  consul: Pick<ConsulApi, "nodeEntry">;
  logger: Pick<Logger, "info">;
  self: Pick<Self, "identity" | "rotations" | "epoch">;
  formerKey: FormerKeySource | undefined;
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
  get job(): JobKeyHandover | undefined {
    const awaitKey = this.deps.formerKey?.awaitKey;
    if (awaitKey === undefined) return undefined;
    return { awaitKey, isUnchangedSince: (node, index, signal) => this.#isUnchangedSince(node, index, signal) };
  }

  /**
   * Returns true if the node's catalog entry is older than the pin with this Consul index, so that the host can still
   * have the pinned key. A reinstalled host has a new node ID, and thus a newer entry. The result decides only whether
   * the sidecar waits for the key, never who is trusted.
   */
  async #isUnchangedSince({ node, nodeId }: CatalogNode, index: string, signal: AbortSignal): Promise<boolean> {
    // In the trust mode `open`, peers expect no particular key, so there is none to wait for.
    if (this.deps.trustMode === "open") return false;
    const entry = await undefinedOnError("permission", this.deps.consul.nodeEntry(node, { signal }));
    return entry?.nodeId === nodeId && entry.modifyIndex < Number(index);
  }
}
