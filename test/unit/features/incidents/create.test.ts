import { Registry } from "prom-client";
import type { NodeFault } from "../../../../src/beacon/trust/node-view.js";
import type { Core } from "../../../../src/feature.js";
import { createIncidents } from "../../../../src/features/incidents/create.js";
import { KvStore } from "../../../harness/kv-store.js";
import { identity, NOW_MS } from "../../../harness/records.js";
import { seededRandom } from "../../../harness/seeded-random.js";
import { VirtualTime } from "../../../harness/virtual-time.js";
import { NO_FAULTS } from "../../../harness/wired-features.js";

/** Starts node-1 and then node-2. A test changes what Consul's catalog reports in `faults`. */
async function startTwoSidecars() {
  const [clock, consul] = [new VirtualTime(NOW_MS), new KvStore()];
  const faults = new Map<string, NodeFault | undefined>();
  const sidecars: ReturnType<typeof createIncidents>[] = [];
  for (const number of [1, 2]) {
    const nodeRef = { node: `node-${number}`, datacenter: "dc1" };
    const core = {
      settings: {},
      runtime: {
        clock,
        random: seededRandom(number),
        logger: { info() {}, warn() {} },
        metrics: { registry: new Registry() },
      },
      agents: { consul, consulHealth: { health: () => ({ onResult() {} }) } },
      self: {
        nodeRef,
        signing: { ...nodeRef, identity: identity(number) },
        records: { state: {} },
        problems: new Set(),
      },
      watch: {
        trust: { trustOf: () => ({ by: "pin" }) },
        registry: { sidecars: faults },
        peerRecords: { nodes: new Set(["node-1", "node-2"]) },
      },
      view: { outages: () => [], peek: async () => [] },
      diagnosis: {},
    } as unknown as Core;
    const deps = { post: async () => {}, observe: async () => NO_FAULTS };
    const sidecar = createIncidents(core, { incidents: true, webhook: undefined }, deps);
    for (const loop of ["incident writer", "incidents"]) void sidecar.loops[loop]?.(new AbortController().signal);
    sidecars.push(sidecar);
    await clock.pass(60_000);
  }
  const writers = () => sidecars.flatMap(({ isWriter }, i) => (isWriter() ? `node-${i + 1}` : []));
  return { clock, faults, writers };
}

test.each([
  ["hands over if Consul reports its node as failed", "node-1", "node-down", 50, "node-2"],
  ["stays if that report lasts only seconds", "node-1", "node-down", 10, "node-1"],
  ["stays if only a check of its node fails", "node-1", "unhealthy", 50, "node-1"],
  ["stays if Consul reports another node as failed", "node-2", "node-down", 50, "node-1"],
] as const)("createIncidents: the writer %s", async (_, node, what, seconds, writer) => {
  const { clock, faults, writers } = await startTwoSidecars();
  expect(writers()).toEqual(["node-1"]);
  faults.set(node, { what });
  await clock.pass(seconds * 1_000);
  faults.delete(node);
  for (const minutes of [1, 10]) {
    await clock.pass(minutes * 60_000);
    expect(writers()).toEqual([writer]);
  }
});
