/** Tests a cluster whose sidecars all run with --beacon-events off. */
import { eventually } from "../harness/cluster.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { testUnless } from "../harness/needs.js";
import { metric } from "../harness/observe.js";

const WITHIN = { timeoutMs: 120_000, everyMs: 1_000 };

function metricOf({ sidecar }: Host, name: string, labels: Record<string, string> = {}) {
  return metric({ getText: async (path) => (await sidecar.request(path)).text() }, `hypercore_ibrl_${name}`, labels);
}

testUnless(whyNoLab)(
  "--beacon-events off: no event is sent, and a wrong clock is found although no sidecar lists the cluster",
  async () => {
    const lab = await Lab.start(3, {
      before: (host) => {
        host.flags = ["--beacon-events=off", "--publish-interval-min=5s"];
        if (host.number === 3) host.setClock("+1h");
      },
    });
    try {
      const [one, , three] = lab.hosts as [Host, Host, Host];
      await eventually(async () => {
        expect(await metricOf(three, "clock_faults", { whose: "own" })).toBe(1);
        expect(await metricOf(one, "clock_faults", { whose: "peer" })).toBe(1);
      }, WITHIN);
      expect(await metricOf(one, "clock_faults", { whose: "own" })).toBe(0);
      for (const host of lab.hosts) {
        expect(await metricOf(host, "event_stopped")).toBe(1);
        expect(await (await host.agent.request("/v1/event/list")).json()).toEqual([]);
      }
    } finally {
      await lab.end();
    }
  },
  300_000,
);
