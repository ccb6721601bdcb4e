/** Holds the faults that have begun and not ended. Two faults can have the same kind and the same victim. */
import type { FaultKind } from "./generate.js";

/** A victim is a node's index, or an allocation. */
export type Victim = number | object;

export class ActiveFaults {
  #active: { kind: FaultKind; victims: Victim[] }[] = [];

  /** Returns the function that ends the fault. */
  begin(kind: FaultKind, victims: readonly Victim[]): () => void {
    const fault = { kind, victims: [...victims] };
    this.#active.push(fault);
    return () => (this.#active = this.#active.filter((one) => one !== fault));
  }

  addVictim(kind: FaultKind, victim: Victim): void {
    for (const fault of this.#active) if (fault.kind === kind) fault.victims.push(victim);
  }

  isDead(node: number): boolean {
    return this.has("dead zone", node) || this.has("dead node", node);
  }

  has(kind: FaultKind, victim?: Victim): boolean {
    return this.#active.some((one) => one.kind === kind && (victim === undefined || one.victims.includes(victim)));
  }
}
