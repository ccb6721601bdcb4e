/** Tests over real sockets that a node which was cut off does not blame its peers afterwards. */
import { ProbeEngine } from "../../../../../src/sidecar/probe/thread/probe-engine.js";
import type { ProbeTarget } from "../../../../../src/sidecar/probe/probe-settings.js";
import type { ProbeReport } from "../../../../../src/sidecar/probe/thread/probe-report.js";
import { eventually } from "../../../../harness/cluster.js";
import { FAST_PROBING } from "../../../../harness/prober-bench.js";

async function listening(port = 0): Promise<{ engine: ProbeEngine; port: number }> {
  const engine = new ProbeEngine(
    {
      ...FAST_PROBING,
      listen: [{ address: "127.0.0.1", port }],
      reflector: { ...FAST_PROBING.reflector, openAnswersPerSecond: 1_000 },
    },
    { onSample: () => {}, onReport: () => {} },
  );
  const [at] = await engine.start({ targets: [], senders: [] });
  return { engine, port: at?.port ?? 0 };
}

describe("ProbeEngine", () => {
  test("counts the loss during its own outage in the node's summary, and not against its links", async () => {
    let peers: Awaited<ReturnType<typeof listening>>[] = await Promise.all([listening(), listening()]);
    const targets = peers.map(({ port }): ProbeTarget => ({
      id: String(port),
      address: "127.0.0.1",
      port,
      reflector: "stateless",
    }));
    let report: ProbeReport | undefined;
    const node = new ProbeEngine(
      { ...FAST_PROBING, timeoutMs: 250, windowMs: 600_000, linkWindowMs: 600_000, reportMs: 50, listen: [] },
      { onSample: () => {}, onReport: (next) => (report = next) },
    );
    const seen = (of: "summary" | "link") =>
      report?.outgoing.map((peer) => ({ received: peer[of].received > 10, lost: peer[of].lost > 5 }));
    try {
      await node.start({ targets, senders: [] });
      await eventually(() => expect(seen("link")).toEqual(Array(2).fill({ received: true, lost: false })));
      // If only one peer dies, the loss counts against that link.
      await peers[0]?.engine.stop();
      await eventually(() =>
        expect(seen("link")).toEqual([
          { received: true, lost: true },
          { received: true, lost: false },
        ]),
      );
      await peers[1]?.engine.stop();
      await eventually(() => expect(seen("link")).toEqual(Array(2).fill({ received: true, lost: true })));
      peers = await Promise.all(peers.map(({ port }) => listening(port)));
      await eventually(() =>
        expect([seen("link"), seen("summary")]).toEqual([
          Array(2).fill({ received: true, lost: false }),
          Array(2).fill({ received: true, lost: true }),
        ]),
      );
    } finally {
      await Promise.all([node, ...peers.map(({ engine }) => engine)].map((engine) => engine.stop()));
    }
  }, 60_000);

  test("reports the present length of an outage, although it reuses the summary of a working link", async () => {
    const { engine: peer, port } = await listening();
    const node = new ProbeEngine(
      { ...FAST_PROBING, timeoutMs: 250, reportMs: 60_000, listen: [] },
      { onSample: () => {}, onReport: () => {} },
    );
    const link = () => node.report().outgoing[0]?.link;
    try {
      await node.start({ targets: [{ id: "b", address: "127.0.0.1", port, reflector: "stateless" }], senders: [] });
      await eventually(() => expect(link()?.rtt).toBeDefined());
      expect(link()).toBe(link());
      await peer.stop();
      await eventually(() => expect(link()?.bursts.longest).toBeGreaterThan(10));
    } finally {
      await Promise.all([node.stop(), peer.stop()]);
    }
  }, 60_000);

  test("skips the targets of an address family whose socket cannot be opened, and says why", async () => {
    const { engine: holder, port } = await listening();
    const node = new ProbeEngine(
      { ...FAST_PROBING, sourcePorts: { first: port, last: port } },
      { onSample: () => {}, onReport: () => {} },
    );
    try {
      await node.start({ targets: [{ id: "b", address: "127.0.0.1", port, reflector: "stateless" }], senders: [] });
      expect(node.report()).toMatchObject({
        outgoing: [],
        skipped: { ids: ["b"], error: expect.stringContaining("EADDRINUSE") },
      });
    } finally {
      await Promise.all([node.stop(), holder.stop()]);
    }
  });
});
