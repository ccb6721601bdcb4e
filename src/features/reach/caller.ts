/** Calls the ports that this node's peers offer, and keeps the results that it signs. */
import { omitUndefined } from "../../base/omit-undefined.js";
import { DAY_MS } from "../../base/text/time-text.js";
import {
  MAX_CALLED_PEERS,
  type PortFailure,
  type PortKind,
  type PortOffer,
  type PortTest,
} from "../../beacon/records/codecs/reach-codec.js";
import type { Clock } from "../../runtime/clock.js";
import type { AddressKind } from "./address-guard.js";
import { type Dial, greetingOf, isGreetingOf } from "./greeting.js";

export interface CalledPeer {
  node: string;
  offer: PortOffer;
  /** False while the peer does not reply to probes. That has its own finding, and a closed port would add nothing. */
  answersProbes: boolean;
}

export interface CallerDeps {
  clock: Pick<Clock, "nowMs" | "monoMs">;
  dial: Dial;
  peers: () => readonly CalledPeer[];
  kindOfAddress: (peer: string, address: string) => Promise<AddressKind>;
  /** Reads the states of these nodes again. Rejects with ConsulError. */
  reread: (nodes: readonly string[], signal: AbortSignal) => Promise<unknown>;
}

/** One offered port, and what its calls have shown. */
interface Target {
  peer: CalledPeer;
  kind: PortKind;
  port: number;
  calledAtMs: number;
  wasReached: boolean;
  /** The calls that have failed in a row. */
  streak?: { count: number; sinceMs: number } | undefined;
  /** The result to sign. It changes to a failure only at the end of a streak. */
  result?: Pick<PortTest, "failure">;
}

/** `stale` means that the peer has probably changed its offer. */
type Outcome = "reached" | "reached-stale" | "stale" | "unknown" | PortFailure;

/** A port that has begun to fail is called in each round. */
export const ROUND_MS = 10_000;
const INTERVAL_MS: Readonly<Record<PortKind, number>> = { host: 30_000, container: 60_000 };
/** The interval if this node has never reached such a port, so that it does not fill the log of a strict firewall. */
const CLOSED_INTERVAL_MS = 300_000;
/** This many calls take 30 s, in which a client withdraws a container that has stopped. */
const FAILURES_TO_REPORT = 4;
/** The kernel repeats a lost SYN after 1 s and 3 s. */
const TIMEOUT_MS = 4_000;
/** Nomad's lowest dynamic port by default. Well-known services listen below it. */
const MIN_UNPROVEN_PORT = 20_000;
/** A peer can lead this node to another program only this often in a day. */
const MAX_STRANGERS = 2;

export class Caller {
  #targets = new Map<string, Target>();
  /** The address at which each peer has last greeted. */
  readonly #provenAddresses = new Map<string, string>();
  /** The number of calls to each peer that another program has accepted, with the last time and address. */
  readonly #strangers = new Map<string, { count: number; atMs: number; address: string }>();

  constructor(private readonly deps: CallerDeps) {}

  /** Makes the calls that are due. Rejects with ConsulError, after all results are stored. */
  async round(signal: AbortSignal): Promise<void> {
    this.#followOffers();
    const nowMs = this.deps.clock.monoMs();
    const stale = new Set<string>();
    const callAll = (targets: readonly Target[]) =>
      Promise.all(targets.map(async (target) => (await this.#call(target, nowMs)) && stale.add(target.peer.node)));

    const due = this.#active().filter((target) => this.#isDue(target, nowMs));
    const notOpen = due.filter((target) => !isOpen(target));
    await callAll(due);
    // If one port closes, the others may have closed with it. They must be reported together, or one client is blamed.
    const closing = due.filter(({ streak, result }) => streak?.count === 1 && result !== undefined);
    const kinds = new Set(closing.map(({ kind }) => kind));
    // The same holds if a firewall opens: an outdated failure beside an open port would look like a fault.
    const hasOpened = notOpen.some(isOpen);
    const mayHaveChanged = ({ kind, streak }: Target) => kinds.has(kind) || (hasOpened && streak !== undefined);
    await callAll(this.#active().filter((target) => mayHaveChanged(target) && !due.includes(target)));
    if (stale.size > 0) await this.deps.reread([...stale], signal);
  }

  tests(): PortTest[] {
    const targets = this.#active();
    return targets.flatMap(({ peer: { node, offer }, kind, port, result, wasReached }) => {
      if (result === undefined) return [];
      const test = { peer: node, address: offer.address, port };
      const { failure } = result;
      if (failure === undefined) return test;
      const isLikeOpen = targets.some(
        (other) =>
          other.kind === kind && other.peer.node !== node && other.peer.offer.group === offer.group && isOpen(other),
      );
      const isUnexpected = wasReached || isLikeOpen || failure.what === "wrong-address";
      return omitUndefined({
        ...test,
        failure,
        wasReached: wasReached || undefined,
        isUnexpected: isUnexpected || undefined,
      });
    });
  }

  /** A new address or number is a new target, so nothing of the old one counts for it. */
  #followOffers(): void {
    const before = this.#targets;
    this.#targets = new Map();
    const peers = this.deps.peers().slice(0, MAX_CALLED_PEERS);
    for (const peer of peers) {
      const { address, hostPort, containerPorts = [], reachedPorts = [] } = peer.offer;
      for (const port of new Set(hostPort === undefined ? containerPorts : [hostPort, ...containerPorts])) {
        const kind = port === hostPort ? "host" : "container";
        const key = `${peer.node} ${address} ${port} ${kind}`;
        const target = before.get(key) ?? { peer, kind, port, calledAtMs: -Infinity, wasReached: false };
        target.peer = peer;
        target.wasReached ||= reachedPorts.includes(port);
        this.#targets.set(key, target);
      }
    }
    for (const node of this.#provenAddresses.keys())
      if (!peers.some((peer) => peer.node === node)) this.#provenAddresses.delete(node);
    for (const [node, { atMs }] of this.#strangers)
      if (this.deps.clock.monoMs() - atMs >= DAY_MS) this.#strangers.delete(node);

    const active = this.#active();
    for (const target of this.#targets.values())
      if (!active.includes(target))
        Object.assign(target, { streak: undefined, result: undefined, calledAtMs: -Infinity });
  }

  /** Leaves out a peer's second container, unless its first one fails. One stale NAT rule must not condemn a client. */
  #active(): Target[] {
    return [...this.#targets.values()].filter((target, i, all) => {
      const previous = all[i - 1];
      const isSecond = previous?.kind === "container" && previous.peer === target.peer;
      return !isSecond || previous.streak !== undefined;
    });
  }

  #isDue({ kind, streak, calledAtMs }: Target, nowMs: number): boolean {
    if (streak !== undefined && streak.count < FAILURES_TO_REPORT) return true;
    const isAllClosed =
      streak !== undefined && !this.#targets.values().some((other) => other.kind === kind && other.wasReached);
    // Rounds do not begin at exact times.
    return nowMs - calledAtMs >= (isAllClosed ? CLOSED_INTERVAL_MS : INTERVAL_MS[kind]) - ROUND_MS / 2;
  }

  /** Returns true if the peer's state should be read again. A large cluster would otherwise notice a new offer late. */
  async #call(target: Target, nowMs: number): Promise<boolean> {
    if (!target.peer.answersProbes) {
      if (target.result?.failure === undefined) target.streak = undefined;
      return false;
    }
    const sinceMs = target.streak?.sinceMs ?? Math.round(this.deps.clock.nowMs());
    const outcome = await this.#outcomeOf(target);
    if (outcome === "unknown") return false;
    target.calledAtMs = nowMs;
    if (outcome === "reached" || outcome === "reached-stale") {
      Object.assign(target, { streak: undefined, result: {}, wasReached: true });
      return outcome === "reached-stale";
    }
    if (outcome === "stale") {
      target.streak = undefined;
      return true;
    }
    const count = (target.streak?.count ?? 0) + 1;
    target.streak = { count, sinceMs };
    if (count >= FAILURES_TO_REPORT) target.result = { failure: { what: outcome, sinceMs } };
    return count === FAILURES_TO_REPORT - 1;
  }

  async #outcomeOf({ peer: { node, offer }, kind, port }: Target): Promise<Outcome> {
    const { clock, dial, kindOfAddress } = this.deps;
    const { address } = offer;
    const addressKind = await kindOfAddress(node, address);
    if (addressKind === "wrong") return "wrong-address";
    if (addressKind === "shared") return "unknown";
    const isProven = addressKind === "peers" || this.#provenAddresses.get(node) === address;
    const met = this.#strangers.get(node);
    if (!isProven) {
      if (kind === "container" || port < MIN_UNPROVEN_PORT) return "unknown";
      if (met !== undefined && met.count >= MAX_STRANGERS) return met.address === address ? "wrong-address" : "unknown";
    }

    const result = await dial({ address, port }, { awaitsLine: kind === "host", timeoutMs: TIMEOUT_MS });
    if (result.what !== "connected") return result.what;
    if (kind === "container") return "reached";
    if (isGreetingOf(node, result.line)) {
      this.#provenAddresses.set(node, address);
      return result.line === greetingOf(node, offer) ? "reached" : "reached-stale";
    }
    // At the peer's own address, its sidecar is too busy to greet, or has a new port.
    if (isProven) return "stale";
    this.#strangers.set(node, { count: (met?.count ?? 0) + 1, atMs: clock.monoMs(), address });
    return "wrong-address";
  }
}

function isOpen({ result }: Target): boolean {
  return result !== undefined && result.failure === undefined;
}
