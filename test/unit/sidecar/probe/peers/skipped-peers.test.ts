/** Tests a peer whose address family this host lacks, on real loopback sockets. */
import { systemClock } from "../../../../../src/runtime/clock.js";
import { LeftOutItems } from "../../../../../src/sidecar/self/left-out.js";
import { SkippedPeers } from "../../../../../src/sidecar/probe/create.js";
import { ProberBench } from "../../../../harness/prober-bench.js";

const listen = [{ address: "127.0.0.1", port: 0 }];
const senders = [{ id: "peer", address: "127.0.0.1" }];

describe("SkippedPeers", () => {
  test("reports an IPv6 peer once if the prober cannot bind IPv6, while the other peers are still probed", async () => {
    // No interface has this address, so binding it fails as on a host without IPv6.
    const own = new ProberBench({ listen, source: { ipv4: "127.0.0.1", ipv6: "2001:db8::1" } });
    const other = new ProberBench({ listen });
    const [logged, counted] = [[] as object[], [] as string[]];
    const leftOut = new LeftOutItems({ warn: (fields) => logged.push(fields) }, systemClock, (part) =>
      counted.push(part),
    );
    const skippedPeers = new SkippedPeers(leftOut, (id) => `node-${id}`);
    const takeReport = async (): Promise<void> => {
      await own.nextReport();
      skippedPeers.update(own.lastReport?.skipped);
    };
    try {
      const [[ownPort], [otherPort]] = [await own.prober.start(), await other.prober.start()];
      const good = { id: "v4", ...otherPort!, reflector: "stateful" } as const;
      own.prober.setPeers({ targets: [{ ...good, id: "v6", address: "::1" }, good], senders });
      other.prober.setPeers({ targets: [{ id: "own", ...ownPort!, reflector: "stateful" }], senders });
      const hasReplies = (bench: ProberBench): boolean =>
        bench.samples.filter(({ outcome }) => outcome !== "lost").length >= 10;
      await Promise.all([own, other].map((bench) => bench.until(() => hasReplies(bench))));
      for (let report = 0; report < 3; report += 1) await takeReport();

      expect([own.crashes, own.counted("v6")]).toEqual([[], []]);
      expect(own.lastReport?.outgoing.map(({ id }) => id)).toEqual(["v4"]);
      const item = {
        part: "probes",
        item: "node node-v6",
        reason: expect.stringMatching(/^cannot send to its address: .*E[A-Z]+/),
      };
      expect([logged, counted, leftOut.list()]).toMatchObject([[item], ["probes"], [item]]);

      own.prober.setPeers({ targets: [good], senders });
      while (own.lastReport?.skipped !== undefined) await takeReport();
      expect(leftOut.list()).toEqual([]);
    } finally {
      await Promise.all([own.prober.stop(), other.prober.stop()]);
    }
  }, 30_000);
});
