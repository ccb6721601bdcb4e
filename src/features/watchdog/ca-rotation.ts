/** Notices that Consul's Connect CA has been rotated since the install stored its root. */
import { findRotation } from "../../agents/consul/connect-ca.js";
import type { ConsulConnection } from "../../agents/consul/connect.js";
import type { Clock } from "../../runtime/clock.js";
import type { ExpiringCertificate } from "./certificate-notice.js";

/** Without Connect, the agent logs each read as an error. */
const INTERVAL_MS = { withConnect: 60_000, without: 86_400_000 };

export interface CaRotationDeps {
  consul: Pick<ConsulConnection, "address" | "connectRoots">;
  /** The PEM text of Consul's CAs, if an install has stored them. */
  cas: string | undefined;
  clock: Pick<Clock, "monoMs">;
}

export class CaRotation {
  /** The certificate through which the stored root still vouches for the agents. */
  crossSigned: ExpiringCertificate | undefined;
  #dueAtMs = -Infinity;

  constructor(private readonly deps: CaRotationDeps) {}

  /** Rejects with ConsulError, and then keeps the last result. */
  async update(signal: AbortSignal): Promise<void> {
    const { consul, cas, clock } = this.deps;
    if (cas === undefined || !consul.address.startsWith("https:") || clock.monoMs() < this.#dueAtMs) return;
    this.#dueAtMs = clock.monoMs() + INTERVAL_MS.withConnect;
    const roots = await consul.connectRoots({ signal });
    if (roots.length === 0) this.#dueAtMs = clock.monoMs() + INTERVAL_MS.without;
    const rotation = findRotation(cas, roots);
    if (rotation === undefined) this.crossSigned = undefined;
    // A second rotation leaves no certificate from the stored root, which is no repair.
    if (rotation?.crossSigned === undefined) return;
    const expiresAtMs = Date.parse(rotation.crossSigned.validTo);
    this.crossSigned = { name: "old root of Consul's Connect CA", flags: "", expiresAtMs, warnsAtMs: -Infinity };
  }
}
