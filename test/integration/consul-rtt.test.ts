/** Compares our round-trip estimate with the output of `consul rtt`, on agents with production timings. */
import { execFile } from "node:child_process";
import { promisify } from "node:util";
import type { LocalCluster } from "../../src/dev/local-cluster.js";
import { waitFor } from "../../src/dev/agents/readiness.js";
import { connectConsul } from "../../src/agents/consul/connect.js";
import { consulSettingsFrom } from "../../src/agents/consul/settings.js";
import type { NodeCoordinate } from "../../src/agents/consul/api.js";
import { estimateRttUs, readCoordinate, readLatencyEstimate } from "../../src/sidecar/measure/coordinates.js";
import { startTestCluster, stopTestCluster } from "../harness/cluster.js";

const START_TIMEOUT_MS = 600_000; // The programs may have to be built first.
const COORDINATES_MS = 150_000; // Coordinates appear after about 50 s on an idle machine.

let cluster: LocalCluster;
beforeAll(async () => {
  cluster = await startTestCluster({ nodes: 2, sidecars: false });
}, START_TIMEOUT_MS);
afterAll(() => stopTestCluster(cluster), 60_000);

test(
  "latency estimate: is unknown until both nodes have coordinates, and then equals the output of `consul rtt`",
  async () => {
    const env = { ...process.env, ...cluster.environment() };
    const consul = connectConsul(consulSettingsFrom(cluster.environment()));
    const [own, peer] = cluster.nodes.map(({ name }) => name) as [string, string];
    try {
      const reasons = new Set<string>();
      const seen = await waitFor(
        "coordinates of both",
        async () => {
          const coordinate = await readCoordinate(consul, own);
          const estimate =
            coordinate.value === undefined
              ? coordinate
              : await readLatencyEstimate(consul, coordinate.value, Math.random);
          if (estimate.value === undefined) reasons.add(estimate.reason);
          return estimate.value;
        },
        { timeoutMs: COORDINATES_MS, everyMs: 1_000 },
      );
      expect(seen.peers).toBe(1);
      expect([...reasons].filter((reason) => !/^(own|no-peer)-coordinate/.test(reason))).toEqual([]);

      // Coordinates change every few seconds, so the output counts only if they were equal before and after the
      // command.
      const printed = await waitFor(
        "coordinates at rest",
        async () => {
          const both = () => Promise.all([own, peer].map((node) => consul.coordinate(node)));
          const before = await both();
          const { stdout } = await promisify(execFile)(cluster.consulBinary.path, ["rtt", own, peer], { env });
          const after = await both();
          return JSON.stringify(before) === JSON.stringify(after) ? { stdout, coordinates: before } : undefined;
        },
        { timeoutMs: COORDINATES_MS },
      );
      const rttUs = estimateRttUs(find(printed.coordinates, own), find(printed.coordinates, peer));
      expect(printed.stdout).toContain(`rtt: ${((rttUs ?? Number.NaN) / 1000).toFixed(3)} ms`);
    } finally {
      consul.close();
    }
  },
  2 * COORDINATES_MS,
);

function find(coordinates: readonly (NodeCoordinate | null)[], node: string): NodeCoordinate {
  const found = coordinates.find((c) => c?.node === node) ?? undefined;
  if (found === undefined) throw new Error(`${node} has no coordinate`);
  return found;
}
