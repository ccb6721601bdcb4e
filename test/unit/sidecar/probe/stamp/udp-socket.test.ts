import { canonicalAddress, UdpSocket } from "../../../../../src/sidecar/probe/stamp/udp-socket.js";

describe("UdpSocket.open", () => {
  test("rejects a host name", async () => {
    await expect(UdpSocket.open({ address: "localhost", port: 0, onMessage: () => {} })).rejects.toThrow(TypeError);
  });
});

describe("canonicalAddress", () => {
  test("keeps the zone of a link-local address", () => {
    expect(canonicalAddress("FE80:0::1%eth0")).toBe("fe80::1%eth0");
  });
});
