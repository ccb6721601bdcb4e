import { clusterHealthOf } from "../../../../src/beacon/diagnosis/verdict.js";
import { statusLineOf } from "../../../../src/cli/faults/status-line.js";
import type { TcpResult } from "../../../../src/sidecar/self/tcp-test.js";
import { FailedAgents } from "../../../../src/sidecar/view/failed-agents.js";
import { NOW_MS } from "../../../harness/records.js";
import { DOWN, silencedCluster } from "../../../harness/silenced-cluster.js";
import { VirtualTime } from "../../../harness/virtual-time.js";

const [RUNS, IS_DOWN] = ["Consul reports node-3 as failed, but its agent is running.", "node-3 is down."];

describe("FailedAgents", () => {
  test.each<[string, TcpResult[], boolean, string[]]>([
    ["the gossip port answers", ["connected"], false, [RUNS, RUNS]],
    ["the connection stalls after its handshake", ["stalled"], false, [RUNS, RUNS]],
    ["another member has the address", ["connected"], true, [IS_DOWN, IS_DOWN]],
    ["the agent is frozen", ["hung"], false, ["The Consul agent on node-3 is running, but does not respond."]],
    ["the agent stops", ["connected", "refused"], false, [RUNS, RUNS, RUNS, IS_DOWN]],
    ["the agent has just restarted", ["refused", "connected"], false, [IS_DOWN, IS_DOWN, IS_DOWN, IS_DOWN]],
  ])("tests once in 30 s, and gives the right status line if %s", async (_, results, isShared, expected) => {
    const clock = new VirtualTime(0);
    let tests = 0;
    const agents = new FailedAgents({
      clock,
      peerRecords: {
        gossipEndpointOf: () => ({ address: "192.0.2.3", port: 8301 }),
        sharesGossipEndpoint: () => isShared,
      },
      test: async () => results[tests++] ?? "unknown",
    });
    const lines: string[] = [];
    while (lines.length < expected.length) {
      const nodes = silencedCluster([], [], { 3: DOWN });
      await agents.mark(nodes);
      lines.push(statusLineOf(clusterHealthOf({ nodes, silent: [], nowMs: NOW_MS }), NOW_MS).suspect);
      await clock.pass(15_000);
    }
    expect([lines, tests]).toEqual([expected, isShared ? 0 : results.length]);
  });
});
