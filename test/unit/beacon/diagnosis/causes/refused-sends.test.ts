/** Follows the errors of a node's sends from the prober's count to the advice, on the simulated network. */
import { adviceText } from "../../../../../src/beacon/diagnosis/wording.js";
import { RefusedSends } from "../../../../../src/sidecar/probe/thread/refused-sends.js";
import { SimulatedNetwork } from "../../../../harness/simulated-network.js";

describe("RefusedSends", () => {
  test("counts by peer and reason, ignores other errors and addresses, and forgets after a minute", () => {
    const sends = new RefusedSends();
    sends.setPeers([{ id: "b", address: "10.0.0.2" }]);
    for (const [second, code] of ["EPERM", "ENETUNREACH", "EAGAIN", "EPERM", "EINVAL"].entries())
      for (const address of ["10.0.0.2", "10.0.0.9"]) sends.add(code, address, 1_000 * second);
    expect(sends.recent(5_000)).toEqual([
      { id: "b", counter: "own-firewall", count: 2, sinceMs: 0, untilMs: 3_000 },
      { id: "b", counter: "no-route", count: 2, sinceMs: 1_000, untilMs: 4_000 },
    ]);
    expect(sends.recent(65_000)).toEqual([]);
  });

  test("names WireGuard for a removed peer and for one without an endpoint", () => {
    const sends = new RefusedSends();
    sends.setPeers([{ id: "b", address: "10.0.0.2" }]);
    for (const code of ["Unknown system error -126", "EDESTADDRREQ"]) sends.add(code, "10.0.0.2", 0);
    expect(sends.recent(0)).toMatchObject([{ counter: "wireguard", count: 2 }]);
  });
});

describe("adviceText: refused sends", () => {
  test.each([
    [
      "own-firewall",
      "host-4",
      ["probe", "tcp"],
      /^The firewall of host-2 has refused to send 31 packets to host-4 since .*OUTPUT`\.$/,
    ],
    ["own-firewall", "host-4", ["probe"], /^The firewall of host-2 /],
    [
      "no-route",
      "host-4",
      ["probe", "tcp"],
      /^host-2 has had no route for 31 packets to host-4 since .*`ip address`\.$/,
    ],
    [
      "wireguard",
      "host-4",
      ["probe", "tcp"],
      /^The WireGuard tunnel of host-2 .* to host-4 since .*`wg show` on host-2/,
    ],
    ["own-firewall", "host-1", ["probe", "tcp"], /^Check the path between them/],
  ])("fits %s towards %s, if the link to host-4 drops %j", async (counter, peer, protocols, advice) => {
    const network = new SimulatedNetwork(4, 1);
    await network.time.pass(60_000);
    const sinceMs = network.time.nowMs();
    network.host(2).stateFields.counters = {
      read: [],
      causes: [{ counter, peer, count: 31, sinceMs, untilMs: sinceMs }],
    };
    network.impairment = ({ from, to, protocol }) => (from * to === 8 && protocols.includes(protocol) ? undefined : 0);
    await network.time.pass(60_000);
    expect(network.verdict().findings.map((finding) => adviceText(finding))).toEqual([expect.stringMatching(advice)]);
  });
});
