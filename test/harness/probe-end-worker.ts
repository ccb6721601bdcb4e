/**
 * Runs one end of a link in a network namespace, with the sidecar's prober. Usage: `reflect PEER_ADDRESS` prints "ready",
 * and `probe PEER_ADDRESS` prints each sample as a line of JSON. Both run until they are stopped.
 */
import { DEFAULT_PROBE_PORT as port } from "../../src/sidecar/probe/probe-settings.js";
import { ProbeEngine } from "../../src/sidecar/probe/thread/probe-engine.js";
import { FAST_PROBING } from "./prober-bench.js";

const [role, address = ""] = process.argv.slice(2);
const peer = { id: "peer", address, port, key: Buffer.alloc(32, 9), reflector: "stateful" } as const;
const listen = role === "reflect" ? [{ address: address.includes(":") ? "::" : "0.0.0.0", port }] : [];
const engine = new ProbeEngine(
  { ...FAST_PROBING, source: {}, listen, timeoutMs: 30_000 },
  { onSample: ({ sample }) => console.log(JSON.stringify(sample)), onReport: () => {} },
);
await engine.start(role === "reflect" ? { targets: [], senders: [peer] } : { targets: [peer], senders: [] });
if (role === "reflect") console.log("ready");
