import { existsSync } from "node:fs";
import { hostMtu } from "../../../../../src/sidecar/probe/scan/host-mtu.js";
import { MAX_SCAN_MTU } from "../../../../../src/sidecar/probe/stamp/scan-packet.js";

describe("hostMtu", () => {
  test("assumes 1,500 bytes if the host has none of the addresses", () => {
    expect(hostMtu(["192.0.2.77"])).toBe(1_500);
  });

  test("reads the MTU at the first address that the host has, and caps that of loopback", () => {
    // Only Linux shows the MTU in /sys.
    const expected = existsSync("/sys/class/net/lo/mtu") ? MAX_SCAN_MTU : 1_500;
    expect(hostMtu(["192.0.2.77", "127.0.0.1"])).toBe(expected);
  });
});
