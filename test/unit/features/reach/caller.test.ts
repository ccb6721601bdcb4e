import { kindOfAddress } from "../../../../src/features/reach/address-guard.js";
import { type CalledPeer, Caller, ROUND_MS } from "../../../../src/features/reach/caller.js";
import { type CallResult, greetingOf } from "../../../../src/features/reach/greeting.js";
import type { PortOffer } from "../../../../src/beacon/records/codecs/reach-codec.js";
import { manualClock } from "../../../harness/manual-clock.js";

const OWN_ADDRESSES = ["10.0.0.1", "172.17.0.1"];
const MEMBERS = [1, 2, 3, 4].map((n) => ({ name: `host-${n}`, address: `10.0.0.${n}`, status: "alive" as const }));

function peerAt(n: number, offer: Partial<PortOffer> = {}): CalledPeer {
  const usual = { address: `10.0.0.${n}`, group: "default/dc1/", sinceMs: 0, hostPort: 20_000 + n };
  return { node: `host-${n}`, answersProbes: true, offer: { ...usual, ...offer } };
}

/** The caller runs on host-1. Its dialer opens no connection, and each offered port answers unless `answers` has it. */
function callerOf(...peers: CalledPeer[]) {
  const clock = manualClock();
  const answers = new Map<number, CallResult>();
  const calls: { address: string; port: number; atMs: number }[] = [];
  const rereads: string[] = [];
  const guard = { members: () => MEMBERS, staysOnThisHost: async (address: string) => OWN_ADDRESSES.includes(address) };
  const caller = new Caller({
    clock,
    peers: () => peers,
    kindOfAddress: (peer, address) => kindOfAddress(peer, address, guard),
    reread: async (nodes) => rereads.push(...nodes),
    dial: async (endpoint) => {
      calls.push({ ...endpoint, atMs: clock.ms });
      const owner = peers.find(({ offer }) => offer.hostPort === endpoint.port);
      return (
        answers.get(endpoint.port) ?? { what: "connected", line: owner ? greetingOf(owner.node, owner.offer) : "" }
      );
    },
  });
  const run = async (seconds: number) => {
    for (const endMs = clock.ms + seconds * 1_000; clock.ms < endMs; clock.ms += ROUND_MS)
      await caller.round(new AbortController().signal);
  };
  const results = () =>
    Object.fromEntries(caller.tests().map(({ port, failure }) => [port, failure?.what ?? "reached"]));
  const callsTo = (port: number) => calls.filter((call) => call.port === port).length;
  return { caller, peers, answers, calls, rereads, run, results, callsTo };
}

describe("Caller", () => {
  test("at rest, calls a sidecar twice a minute, a first container once, a second never, and reads nothing", async () => {
    const { run, results, callsTo, rereads } = callerOf(peerAt(2, { containerPorts: [25_001, 25_002] }));
    await run(600);
    expect([20_002, 25_001, 25_002].map(callsTo)).toEqual([20, 10, 0]);
    expect(results()).toEqual({ 20_002: "reached", 25_001: "reached" });
    expect(rereads).toEqual([]);
  });

  test("reports a failure after four calls in a row, and a recovery after one", async () => {
    const { caller, run, results, answers } = callerOf(peerAt(2));
    await run(30);
    answers.set(20_002, { what: "blocked" });
    await run(30);
    expect(results()).toEqual({ 20_002: "reached" });
    await run(10);
    const failure = { what: "blocked", sinceMs: 30_000 };
    expect(caller.tests()).toEqual([
      { peer: "host-2", address: "10.0.0.2", port: 20_002, failure, wasReached: true, isUnexpected: true },
    ]);
    answers.clear();
    await run(30);
    expect(results()).toEqual({ 20_002: "reached" });
  });

  test("calls the second container only while the first fails", async () => {
    const { run, results, answers } = callerOf(peerAt(2, { containerPorts: [25_001, 25_002] }));
    await run(60);
    answers.set(25_001, { what: "refused" });
    await run(40);
    expect(results()).toEqual({ 20_002: "reached", 25_001: "refused", 25_002: "reached" });
    answers.clear();
    await run(60);
    expect(results()).toEqual({ 20_002: "reached", 25_001: "reached" });
  });

  test("reports ports that close together in the same round, although their calls were out of step", async () => {
    const { run, results, answers, peers } = callerOf(peerAt(2, { containerPorts: [25_002] }));
    await run(30);
    peers.push(peerAt(3, { containerPorts: [25_003] }));
    await run(30);
    for (const port of [25_002, 25_003]) answers.set(port, { what: "blocked" });
    await run(40);
    expect(results()).toMatchObject({ 25_002: "blocked", 25_003: "blocked" });
  });

  test("reports ports that open together in the same round, although closed ones are called rarely", async () => {
    const { run, results, answers, peers } = callerOf(peerAt(2));
    for (const port of [20_002, 20_003, 25_003]) answers.set(port, { what: "blocked" });
    await run(200);
    peers.push(peerAt(3, { containerPorts: [25_003] }));
    await run(60);
    answers.clear();
    while (results()[20_002] === "blocked") await run(10);
    expect(results()).toEqual({ 20_002: "reached", 20_003: "reached", 25_003: "reached" });
  });

  test.each([
    ["number", { hostPort: 21_000 }, 21_000],
    ["address", { address: "192.168.0.2" }, 20_002],
  ])("does not count a port as reached before once its %s has changed", async (_, change, port) => {
    const { caller, run, answers, peers } = callerOf(peerAt(2));
    await run(30);
    peers[0] = peerAt(2, change);
    answers.set(port, { what: "blocked" });
    await run(40);
    expect(caller.tests()).toMatchObject([{ port, failure: { what: "blocked" } }]);
    expect(caller.tests()[0]?.wasReached).toBeUndefined();
  });

  test("learns from the offer that a port was reached before this sidecar started", async () => {
    const { caller, run, answers } = callerOf(peerAt(2, { containerPorts: [25_001], reachedPorts: [25_001] }));
    answers.set(25_001, { what: "blocked" });
    await run(40);
    expect(caller.tests().at(-1)).toMatchObject({ port: 25_001, wasReached: true });
  });

  test.each([
    ["its own group", "default/dc1/", true],
    ["another group", "default/dc1/dmz", undefined],
  ])("judges a port that was never open by an open client of %s", async (_, group, isUnexpected) => {
    const { caller, run, answers } = callerOf(peerAt(2), peerAt(3, { group }));
    answers.set(20_002, { what: "blocked" });
    await run(40);
    expect(caller.tests()[0]?.isUnexpected).toBe(isUnexpected);
  });

  test("calls every five minutes if it has never reached such a port", async () => {
    const { run, answers, callsTo } = callerOf(peerAt(2));
    answers.set(20_002, { what: "blocked" });
    await run(40 + 3_000);
    expect(callsTo(20_002)).toBe(4 + 10);
  });

  test("does not call a peer that does not reply to probes", async () => {
    const { run, calls, results } = callerOf({ ...peerAt(2), answersProbes: false });
    await run(120);
    expect([calls, results()]).toEqual([[], {}]);
  });

  test.each<[string, CallResult, object]>([
    ["greets with another offer", { what: "connected", line: greetingOf("host-2") }, { 20_002: "reached" }],
    ["has a port that accepts but does not greet", { what: "connected", line: "" }, {}],
    ["has a port that is about to be reported", { what: "refused" }, {}],
  ])("rereads a peer that %s", async (_, answer, expected) => {
    const { run, answers, rereads, results } = callerOf(peerAt(2));
    answers.set(20_002, answer);
    await run(30);
    expect([rereads, results()]).toEqual([["host-2"], expected]);
  });
});

describe("Caller, with an address that is not the peer's in Consul", () => {
  test.each([
    "127.0.0.1",
    "127.8.8.8",
    "::1",
    "::ffff:127.0.0.1",
    "::ffff:7f00:1",
    "0177.0.0.1",
    "0.0.0.0",
    "::",
    "169.254.169.254",
    "::ffff:169.254.169.254",
    "FE80::1",
    "febf::1",
    "224.0.0.1",
    "255.255.255.255",
    "ff02::1",
    "10.0.0.1",
    "172.17.0.1",
    "10.0.0.3",
    "::ffff:a00:3",
  ])("never calls loopback, a link-local address, itself or another node: %s", async (address) => {
    const { run, calls, results } = callerOf(peerAt(2, { address, containerPorts: [25_001] }));
    await run(40);
    expect([calls, results()]).toEqual([[], { 20_002: "wrong-address", 25_001: "wrong-address" }]);
  });

  test("calls no well-known port, and no container before the peer has greeted there", async () => {
    const { run, calls } = callerOf(peerAt(2, { address: "192.0.2.7", hostPort: 3_306, containerPorts: [27_017] }));
    await run(600);
    expect(calls).toEqual([]);
  });

  test("connects to a third party twice a day at most, however often the offer changes", async () => {
    const { run, calls, answers, peers, results } = callerOf();
    for (let port = 27_000; port < 27_100; port += 1) {
      peers[0] = peerAt(2, { address: "192.0.2.7", hostPort: port, containerPorts: [3_306] });
      answers.set(port, { what: "connected", line: port % 2 === 0 ? "" : greetingOf("host-9") });
      await run(60);
    }
    expect(calls.map(({ port }) => port)).toEqual([27_000, 27_000]);
    expect(results()).toEqual({ 27_099: "wrong-address" });
  });

  test("calls the containers at a second interface once the peer has greeted there", async () => {
    const { run, results } = callerOf(peerAt(2, { address: "192.168.0.2", containerPorts: [25_001] }));
    await run(20);
    expect(results()).toEqual({ 20_002: "reached", 25_001: "reached" });
  });
});
