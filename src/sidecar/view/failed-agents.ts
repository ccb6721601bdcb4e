/**
 * Tests the gossip port of the nodes that Consul reports as failed. If the port answers, the agent runs, and only its
 * gossip does not get through. Only a sidecar that lists the cluster does this.
 */
import type { NodeFault, NodeView } from "../../beacon/trust/node-view.js";
import { type Clock, waitAtMost } from "../../runtime/clock.js";
import type { TcpResult } from "../self/tcp-test.js";
import type { PeerRecords } from "../watch/peer-records.js";

export interface FailedAgentsDeps {
  clock: Pick<Clock, "monoMs" | "sleep">;
  peerRecords: Pick<PeerRecords, "gossipEndpointOf" | "sharesGossipEndpoint">;
  /** The result is `local-address` if the connection would reach this host. */
  test: (endpoint: { address: string; port: number }) => Promise<TcpResult | "local-address">;
}

interface Test {
  testedAtMs: number;
  missingAnswers: number;
  cause: NodeFault["agentCause"];
}

const TEST_INTERVAL_MS = 30_000;
/** A listing waits this long for a new failure's first test, so that it does not call a running agent down at first. */
const FIRST_TEST_WAIT_MS = 300;
/** If a failed node replies to probes, the wait is long enough to tell a frozen agent. A dead one refuses at once. */
const FROZEN_TEST_WAIT_MS = 1_700;
/** If more nodes have failed, the cause is not their own gossip port, and the tests would add up. */
const MAX_TESTED_NODES = 8;
/** A restarted agent answers a moment before Consul sees it, so after a failed test one answer is not enough. */
const ANSWERS_AFTER_FAILED_TEST = 2;

export class FailedAgents {
  readonly #tests = new Map<string, Test>();

  constructor(private readonly deps: FailedAgentsDeps) {}

  /** Starts the tests that are due, and marks the views of the nodes whose agent answers. */
  async mark(views: readonly NodeView[]): Promise<void> {
    const failed = views
      .filter(({ fault }) => fault?.what === "agent-down" || fault?.what === "node-down")
      .sort((a, b) => Number(b.alive) - Number(a.alive) || (b.fault?.sinceMs ?? 0) - (a.fault?.sinceMs ?? 0))
      .slice(0, MAX_TESTED_NODES);
    for (const node of this.#tests.keys()) if (failed.every(({ name }) => name !== node)) this.#tests.delete(node);
    const firstTests = failed.flatMap(({ name }) => this.#testIfDue(name) ?? []);
    const waitMs = failed.some(({ alive }) => alive) ? FROZEN_TEST_WAIT_MS : FIRST_TEST_WAIT_MS;
    if (firstTests.length > 0) await waitAtMost(this.deps.clock, waitMs, Promise.all(firstTests));
    for (const view of failed) {
      const { missingAnswers, cause } = this.#tests.get(view.name) ?? {};
      if (cause !== undefined) Object.assign(view, { fault: { ...view.fault, agentCause: cause } });
      if (missingAnswers === 0)
        Object.assign(view, { alive: true, fault: { ...view.fault, what: "agent-down", agentAnswers: true } });
    }
  }

  /** Returns the running test if it is the first of this failure. */
  #testIfDue(node: string): Promise<void> | undefined {
    const { clock, peerRecords, test } = this.deps;
    const before = this.#tests.get(node);
    const endpoint = peerRecords.gossipEndpointOf(node);
    if (endpoint === undefined || clock.monoMs() - (before?.testedAtMs ?? -Infinity) < TEST_INTERVAL_MS)
      return undefined;
    const entry = { testedAtMs: clock.monoMs(), missingAnswers: before?.missingAnswers ?? 1, cause: before?.cause };
    this.#tests.set(node, entry);
    const testing = peerRecords.sharesGossipEndpoint(node) ? Promise.resolve("unknown") : test(endpoint);
    const counted = testing.then((result) => {
      entry.cause = result === "hung" ? "frozen" : result === "local-address" ? result : undefined;
      // A connection that stalls after its handshake has found a listener too.
      const answers = result === "connected" || result === "stalled";
      entry.missingAnswers = answers ? Math.max(0, entry.missingAnswers - 1) : ANSWERS_AFTER_FAILED_TEST;
    });
    return before === undefined ? counted : undefined;
  }
}
