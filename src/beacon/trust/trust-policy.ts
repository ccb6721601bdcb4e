/**
 * Decides which keys a reader trusts, according to the trust mode:
 *
 *   first-use   The allow-list, if there is one, decides for the nodes on it. The pins decide for all others.
 *   allow-list  Only the allow-list decides. Without a valid list, no node is trusted.
 *   open        No node is trusted. Records with a valid signature are shown as unverified.
 *
 * The clock is used only to check whether the allow-list has expired.
 */
import type { AllowListStore } from "./allow-list.js";
import { type KeyClaim, type KeyTrustDecision, pinConflict, type PinStore } from "./pins.js";

export const TRUST_MODES = ["first-use", "allow-list", "open"] as const;
export type TrustMode = (typeof TRUST_MODES)[number];

/** The command that accepts a key depends on who gives the advice. */
type Reader = "service" | "nomad-task" | "command";

export class TrustPolicy {
  constructor(
    readonly mode: TrustMode,
    private readonly pins: PinStore,
    readonly lists: AllowListStore,
    /** Returns the wall-clock time in Unix milliseconds. */
    private readonly nowMs: () => number,
    private readonly reader: Reader = "service",
  ) {}

  /** Decides whether the key is trusted for the node. All trust in keys goes through this method. */
  trustOf(claim: KeyClaim): KeyTrustDecision {
    const { record, key } = claim;
    const { node, datacenter } = record;
    if (this.mode === "open")
      return { trust: "unverified", detail: "open mode: well signed, but nothing confirms that the key is the node's" };
    const accept = this.howToAccept(node, key.hex);
    const byPin = this.pins.trustOf(claim, accept);
    const listed = this.#listedKey(node, datacenter);
    if (listed === undefined)
      return this.mode === "allow-list" ? { trust: "unlisted", detail: this.#unlistedReason(node, datacenter) } : byPin;
    // The node may have rotated the listed key to another one. A different pin in KV does not matter for a listed node.
    const hasRotated = this.pins.isFormerKey(node, datacenter, listed);
    if (hasRotated ? byPin.by !== undefined : listed === key.hex) return { trust: "pinned", by: "operator" };
    return hasRotated ? byPin : pinConflict(listed, accept);
  }

  pinOnFirstUse(claim: KeyClaim): void {
    this.pins.pinOnFirstUse(claim);
  }

  claimId(node: string, publicKeyHex: string): void {
    this.pins.claimId(node, publicKeyHex);
  }

  /**
   * Copies the allow-list's keys into the pins. A reinstalled node's later key rotations are then followed from the
   * listed key, and the node stays trusted after the list expires.
   */
  correctPins(): void {
    const list = this.lists.current?.record;
    if (list !== undefined && this.mode !== "open" && !this.#isListExpired())
      this.pins.overrideFromAllowList(list.datacenter, list.nodes);
  }

  /** Returns true if a valid allow-list has a key for the node. */
  isListed(node: string, datacenter: string): boolean {
    return this.#listedKey(node, datacenter) !== undefined;
  }

  howToAccept(node: string, publicKeyHex: string): string {
    const [allow, pin] = [
      `\`hypercore trust allow ${node}=${publicKeyHex}\``,
      this.pins.howToAccept(node, publicKeyHex),
    ];
    if (this.lists.hasOperator) return allow;
    if (this.reader === "service") return pin;
    // A command that reads Consul cannot tell which operator keys the sidecars know.
    if (this.reader === "command") return `${allow}, or if the sidecars know no operator key, ${pin}`;
    // A Nomad job installs no `hypercore` on the nodes, so the advice names the script in its tasks.
    const command = `nomad alloc exec ALLOC /local/hypercore trust pin ${node} ${publicKeyHex} --replace`;
    return `\`${command}\` for each sidecar, starting with the one on ${node}`;
  }

  get version(): string {
    const { current: held, lastRejection: refusal } = this.lists;
    return `${this.pins.version} ${held?.hash ?? refusal?.detail ?? ""} ${this.#isListExpired()}`;
  }

  #listedKey(node: string, datacenter: string): string | undefined {
    return this.lists.current?.record.datacenter === datacenter && !this.#isListExpired()
      ? this.lists.keyOf(node)
      : undefined;
  }

  #isListExpired(): boolean {
    return this.nowMs() >= (this.lists.current?.record.expiresAtMs ?? Number.POSITIVE_INFINITY);
  }

  #unlistedReason(node: string, datacenter: string): string {
    const list = this.lists.current?.record;
    if (list?.datacenter !== datacenter) {
      const { lastRejection: refusal } = this.lists;
      return `no valid allow-list was read${refusal === undefined ? "" : `: ${refusal.reason}: ${refusal.detail}`}`;
    }
    const { serial, expiresAtMs } = list;
    if (this.#isListExpired())
      return `the allow-list, serial ${serial}, expired at ${new Date(expiresAtMs ?? 0).toISOString()}`;
    return `${node} is not on the allow-list, serial ${serial}`;
  }
}
