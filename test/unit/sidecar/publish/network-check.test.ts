import type { LinkIssue } from "../../../../src/beacon/diagnosis/link-issue.js";
import type { Beacon, NodeState } from "../../../../src/beacon/records/record.js";
import { digestKey, parseDigests, faultyPeersKey, hashPeerName } from "../../../../src/beacon/records/record-digest.js";
import type { Silence } from "../../../../src/beacon/silence.js";
import { networkCheck } from "../../../../src/sidecar/publish/network-check.js";
import type { OwnNetworkDiagnosis } from "../../../../src/sidecar/view/own-diagnosis.js";
import { identity, verifiedState } from "../../../harness/records.js";

const beacon = (us: number, lossRatio = 0) => ({ latency: { us, source: "measured" }, lossRatio }) as Beacon;
const GOOD: OwnNetworkDiagnosis = {
  node: "a",
  state: "good",
  findings: [],
  troubles: [],
  silenced: [],
  silencedIssues: [],
  atMs: 0,
};
const lossy = (lossRatio: number, peer = "b") =>
  ({ kind: "loss", level: "bad", from: { name: peer }, to: { name: "a" }, lossRatio }) as LinkIssue;
const named = (worst: LinkIssue, level: "bad" | "degraded" = "bad"): OwnNetworkDiagnosis => ({
  ...GOOD,
  state: level,
  findings: [{ kind: "loss", scope: "host", level, nodes: ["a"], links: 2, worst }],
  troubles: [worst],
});
function marked(mode: Silence["mode"]): OwnNetworkDiagnosis {
  const network = named(lossy(0.2));
  const silence = { id: "1", mode, target: { node: "a" }, untilMs: Date.UTC(2026, 0, 5), reason: "" };
  return { ...network, silenced: network.findings.map((finding) => ({ silence, ...finding })) };
}

describe("networkCheck", () => {
  test("names a cause when it appears, and keeps the text while its count rises", () => {
    const network = named(lossy(0.2));
    const counted = (count: number): OwnNetworkDiagnosis => {
      const causes = [{ counter: "carrier", device: "eth0", count, sinceMs: 0, untilMs: 0 }];
      return { ...network, findings: [{ ...network.findings[0]!, counters: [{ node: "a", read: [], causes }] }] };
    };
    const shown = networkCheck(counted(1), beacon(400), networkCheck(network, beacon(400)));
    expect(shown.output).toContain("20 % loss. eth0 of a has lost its carrier once since 00:00:00 UTC. Reseat");
    expect(networkCheck(counted(70), beacon(400), shown)).toBe(shown);
  });

  test("passes and mentions a slow port", () => {
    const slowPorts = [{ device: "eth0", mbit: 100, formerMbit: 2_500 }];
    expect(networkCheck({ ...GOOD, slowPorts }, beacon(400), networkCheck(GOOD, beacon(400)))).toMatchObject({
      status: "passing",
      output: expect.stringContaining("eth0 of a runs at 100 Mbit/s instead of 2.5 Gbit/s") as string,
    });
  });

  test("still warns of a silenced fault, and says that it is silenced", () => {
    expect(networkCheck(marked("silenced"), beacon(400), networkCheck(named(lossy(0.2)), beacon(400)))).toMatchObject({
      status: "warning",
      output: expect.stringContaining("marked this as silenced until 2026-01-05.") as string,
    });
  });

  test("warns with the finding's text, and keeps it while the finding is the same", () => {
    const shown = networkCheck(named(lossy(0.2)), beacon(400));
    const output = "a loses packets. Worst link at 1970-01-01 00:00 UTC: a ↔ b, 20 % loss. Check a first.";
    expect(shown).toMatchObject({ status: "warning", output });
    expect(networkCheck({ ...named(lossy(0.4, "c")), atMs: 600_000 }, beacon(9_000, 0.4), shown)).toBe(shown);
  });

  test.each([
    ["degraded", named(lossy(0.005), "degraded"), "a loses packets."],
    ["known to be bad", marked("known"), "marked this as known until 2026-01-05."],
    ["accepted", { ...GOOD, silenced: marked("accepted").silenced }, "a loses packets. An operator has accepted this."],
    ["at a bad link", { ...GOOD, troubles: [lossy(0.3)] }, "Bad link at 1970-01-01 00:00 UTC: a ↔ b, 30 % loss."],
    ["a peer of an accepted one", { ...GOOD, silencedIssues: [lossy(0.2)] }, "A link has a fault. An operator has"],
    ["good", GOOD, "No link is bad. Latency 0.4 ms, packet loss 0 %."],
    ["not measured", undefined, "No link of this node is measured yet."],
  ])("passes for a host that is %s", (_, network, words) => {
    expect(networkCheck(network, beacon(400))).toMatchObject({
      status: "passing",
      output: expect.stringContaining(words) as string,
    });
  });

  test("keeps figures within their deadband, and drops a loss that has ended", () => {
    const shown = networkCheck(GOOD, beacon(400, 0.003));
    expect(networkCheck(GOOD, beacon(800, 0.006), shown)).toBe(shown);
    expect(networkCheck(GOOD, beacon(3_000, 0.003), shown).output).toContain("Latency 3 ms");
    expect(networkCheck(GOOD, beacon(400), shown).output).toContain("packet loss 0 %");
  });

  test("follows a drop of the latency to microseconds, and then keeps it although it varies", () => {
    const shown = networkCheck(GOOD, beacon(11), networkCheck(GOOD, beacon(400)));
    expect(shown.output).toContain("Latency 0.01 ms");
    for (const us of [4, 60, 480]) expect(networkCheck(GOOD, beacon(us), shown)).toBe(shown);
  });

  test("lists four bad links and counts the rest, and names each link by its other node", () => {
    const outgoing = { ...lossy(0.3), from: { name: "a" }, to: { name: "f" } } as LinkIssue;
    const troubles = [...["e", "d", "c", "b"].map((peer) => lossy(0.3, peer)), outgoing];
    const { output, subject } = networkCheck({ ...GOOD, troubles }, beacon(400));
    expect(output).toMatch(/^Bad links at .*: a ↔ e, .*; a ↔ b, 30 % loss; and 1 more\.$/);
    expect(subject).toBe("good,b loss,c loss,d loss,e loss,f loss");
  });

  test("says why a node with good links has no latency", () => {
    expect(networkCheck(GOOD, {} as Beacon).output).toMatch(/^No link is bad\. The sidecar stalls, so .* no latency/);
  });

  test("does not show an estimated latency", () => {
    const estimated = { latency: { us: 400, source: "estimated" }, lossRatio: 0 } as Beacon;
    expect(networkCheck(GOOD, estimated).output).toBe("No link is bad.");
  });
});

describe("faultyPeersKey", () => {
  test("names the peers with a lasting fault, in a form that parseDigests reads", () => {
    const state = verifiedState({ node: "a" }, identity(1));
    const links = [
      { peer: "b", faults: [{ what: "new-flows", sinceMs: 1 }] },
      { peer: "c", faults: [{ what: "loss", sinceMs: 1, untilMs: 2 }] },
    ];
    const key = faultyPeersKey({ ...state.record, links } as unknown as NodeState) ?? "";
    const digest = parseDigests([digestKey(state)]).get("a");
    expect(parseDigests([key, digestKey(state)]).get("a")).toEqual({ ...digest, faults: [hashPeerName("b")] });
    expect(faultyPeersKey(state.record)).toBeUndefined();
  });
});
