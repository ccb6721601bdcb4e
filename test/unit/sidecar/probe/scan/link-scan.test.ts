import { LinkScan } from "../../../../../src/sidecar/probe/scan/link-scan.js";
import type { ScanNetwork } from "../../../../../src/sidecar/probe/scan/scan-network.js";
import type { TcpResult } from "../../../../../src/sidecar/self/tcp-test.js";

/** Returns the scan of a peer that replies to no probe, but has accepted a TCP connection. */
async function scanOfBlockedProbePort() {
  let nextResult: TcpResult;
  const network: ScanNetwork = {
    openFlow: async () => ({ close: () => {} }),
    probe: async () => undefined,
    handshake: async () => nextResult,
    replaceRegularPort: async () => {},
  };
  const at = { address: "192.0.2.9", port: 1 };
  const target = { id: "b", key: new Uint8Array(), mtu: 1_500, gossip: at, isFailed: false, ...at };
  const scan = new LinkScan(target, { network, clock: { nowMs: () => 0 } });
  const addProbes = ({ isLost }: { isLost: boolean }) => {
    for (let i = 0; i < 20; i += 1) scan.estimator.add({ kind: "regular", isLost, isFast: false, atMs: 0 });
  };
  const handshake = (result: TcpResult) => {
    nextResult = result;
    scan.check();
    return scan.step("slow");
  };
  addProbes({ isLost: true });
  await handshake("connected");
  expect(scan.tcpPasses).toBe(true);
  return { scan, addProbes, handshake };
}

describe("LinkScan.tcpPasses", () => {
  test.each<{ handshakes: TcpResult[]; isFailed: boolean; passes: boolean }>([
    { handshakes: ["blocked", "blocked"], isFailed: false, passes: true },
    { handshakes: ["blocked", "blocked", "connected", "blocked"], isFailed: false, passes: true },
    { handshakes: ["blocked", "blocked", "blocked"], isFailed: false, passes: false },
    { handshakes: ["refused"], isFailed: false, passes: false },
    { handshakes: ["blocked"], isFailed: true, passes: false },
  ])("is $passes after $handshakes (failed in Consul: $isFailed)", async ({ handshakes, isFailed, passes }) => {
    const { scan, handshake } = await scanOfBlockedProbePort();
    scan.target = { ...scan.target, isFailed };
    for (const result of handshakes) await handshake(result);
    expect(scan.tcpPasses).toBe(passes);
  });

  test("does not carry over to the link's next outage", async () => {
    const { scan, addProbes, handshake } = await scanOfBlockedProbePort();
    addProbes({ isLost: false });
    await scan.step("slow");
    addProbes({ isLost: true });
    await handshake("blocked");
    expect(scan.tcpPasses).toBe(false);
  });
});
