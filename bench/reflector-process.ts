/**
 * Runs a reflector in its own process, which reflector-flood.ts forks as `reflector-process.js PEER-ADDRESS KEY-HEX`.
 * After each prober report, it sends the parent its endpoint and the number of packets from unknown senders that it
 * dropped.
 */
import type { ProbeEndpoint } from "../src/sidecar/probe/probe-settings.js";
import { ProberBench } from "../test/harness/prober-bench.js";

export interface ReflectorMessage {
  at: ProbeEndpoint;
  strangers: number;
}

const [address = "", key = ""] = process.argv.slice(2);
const bench = new ProberBench({ listen: [{ address: "127.0.0.1", port: 0 }] });
const [at] = (await bench.prober.start()) as [ProbeEndpoint];
bench.prober.setPeers({
  targets: [],
  senders: [{ id: "peer", address, key: Buffer.from(key, "hex") }],
});
process.once("disconnect", () => process.exit());
for (;;) {
  await bench.nextReport();
  process.send?.({
    at,
    strangers: bench.lastReport?.reflector.dropped["unknown-peer"] ?? 0,
  } satisfies ReflectorMessage);
}
