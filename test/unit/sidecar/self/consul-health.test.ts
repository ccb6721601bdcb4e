/** These tests run ConsulHealth on a virtual clock, against a fake Consul that fails in different ways. */
import { jest } from "@jest/globals";
import {
  type AgentSelf,
  ConsulError,
  type ConsulErrorCode,
  type ReadResult,
  type ServiceInstance,
} from "../../../../src/agents/consul/api.js";
import { every } from "../../../../src/runtime/loops.js";
import type { AgentCauseName } from "../../../../src/beacon/diagnosis/causes/agent-causes.js";
import { consulAdvice } from "../../../../src/cli/faults/outages.js";
import { ConsulHealth, type ConsulHealthDeps } from "../../../../src/sidecar/self/consul-health.js";
import { WriteHealth } from "../../../../src/sidecar/self/write-health.js";
import { KvStore } from "../../../harness/kv-store.js";
import { recordingLogger } from "../../../harness/loggers.js";
import { skippingClock } from "../../../harness/manual-clock.js";

const SELF = { nodeName: "n1", nodeId: "id", datacenter: "dc1" } as AgentSelf;
const STARTED_AT_MS = Date.UTC(2026, 0, 1);
const never = new AbortController().signal;
const fault = (code: ConsulErrorCode, message = "why") => new ConsulError(code, "agent.self", message);

function fixture(more: Partial<ConsulHealthDeps> = {}) {
  const { logger, lines } = recordingLogger(({ dependency }, message) => `${String(dependency)}: ${message}`);
  const looks: [boolean, number][] = [];
  const clock = skippingClock(STARTED_AT_MS);
  const agent = {
    hangs: false,
    self: async () => SELF,
    leader: { knownLeader: true, lastContactMs: 0 } as Partial<ReadResult<unknown>> | ConsulError,
  };
  const consul = {
    self: () => agent.self(),
    serviceInstances: async () => {
      if (agent.hangs) return new Promise<never>(() => {});
      if (agent.leader instanceof ConsulError) throw agent.leader;
      return { value: [], index: "1", ...agent.leader } as unknown as ReadResult<ServiceInstance[]>;
    },
  };
  const sources = new ConsulHealth({
    consul,
    clock,
    measureIntervalMs: 5_000,
    logger,
    onPoll: (answers, staleMs) => void looks.push([answers, staleMs]),
    onError: () => {},
    ...more,
  });
  const failing = (error: ConsulError) => Promise.reject(error);
  return { sources, clock, agent, lines, looks, failing };
}

describe("ConsulHealth", () => {
  test("reports no outage and a current catalog while Consul responds", async () => {
    const { sources, looks } = fixture();
    expect(sources.state).toBe("connecting");
    expect(sources.isCatalogCurrent).toBe(false);
    expect(await sources.poll(never)).toBe(SELF);
    expect([sources.outages(), sources.isCatalogCurrent, sources.state, looks]).toEqual([
      [],
      true,
      "connected",
      [[true, 0]],
    ]);
  });

  test.each([
    [10, [false, false, false]],
    [45, [true, true, false]],
  ])("after %i s without a leader, says for 30 s whether it has lacked the servers", async (seconds, expected) => {
    const { sources, clock, agent } = fixture();
    const hasLackedAfter = async (forS: number, knownLeader: boolean) => {
      agent.leader = { knownLeader, lastContactMs: 0 };
      for (const endMs = clock.ms + forS * 1_000; clock.ms < endMs; clock.ms += 5_000) await sources.poll(never);
      return sources.hasLackedServers;
    };
    expect(await hasLackedAfter(5, true)).toBe(false);
    const during = await hasLackedAfter(seconds, false);
    expect([during, await hasLackedAfter(25, true), await hasLackedAfter(5, true)]).toEqual(expected);
  });

  test("keeps the agent's last description while only that request hangs, so that the node goes on writing", async () => {
    const { sources, clock, agent, failing } = fixture();
    await sources.poll(never);
    agent.self = () => failing(fault("timeout"));
    clock.ms += 5_000;
    expect(await sources.poll(never)).toBe(SELF);
    agent.leader = fault("no-leader");
    clock.ms += 5_000;
    expect(await sources.poll(never)).toBeUndefined();
  });

  test("names a closed RPC port, and dates the outage from the loss of the servers although the agent responded later", async () => {
    const server = { address: "192.0.2.1", port: 8300, failure: "blocked" as const, sinceMs: STARTED_AT_MS };
    const { sources, clock, agent, failing } = fixture({ unreachedServer: () => server });
    await sources.poll(never);
    agent.leader = fault("timeout");
    clock.ms = 40_000;
    await sources.poll(never);
    agent.self = () => failing(fault("timeout"));
    clock.ms = 60_000;
    await sources.poll(never);
    expect(sources.serversLostSinceMs).toBe(STARTED_AT_MS);
    expect(sources.outages()).toMatchObject([{ source: "consul-agent", sinceMs: STARTED_AT_MS, forMs: 60_000 }]);
    expect(sources.outages()[0]?.detail).toContain("Consul's server at 192.0.2.1:8300 gets no reply");
  });

  test.each([
    ["no leader known", { knownLeader: false, lastContactMs: 0 }],
    ["a server that lags behind its leader", { knownLeader: true, lastContactMs: 20_000 }],
    ["an agent that says so", new ConsulError("no-leader", "health.service", "No cluster leader")],
  ])("%s: reports a server outage since the last success, and a stale catalog", async (_, leader) => {
    const { sources, agent, clock, looks } = fixture();
    await sources.poll(never);
    agent.leader = leader;
    clock.ms = 120_000;
    await sources.poll(never);
    expect(sources.outages()).toMatchObject([
      { source: "consul-servers", reason: "no-leader", sinceMs: STARTED_AT_MS, forMs: 120_000 },
    ]);
    expect([sources.isCatalogCurrent, sources.state, looks.at(-1)]).toEqual([false, "connected", [false, 120_000]]);
  });

  test("blames the missing leader, not the agent, if only /v1/agent/self hangs", async () => {
    const { sources, agent, clock, failing } = fixture();
    await sources.poll(never);
    clock.ms = 60_000;
    agent.leader = { knownLeader: false };
    agent.self = () => failing(fault("timeout"));
    await sources.poll(never);
    expect(sources.outages()).toMatchObject([{ source: "consul-servers", reason: "no-leader", forMs: 60_000 }]);
    // The agent is not blamed while that request is pending either.
    agent.self = () => new Promise(() => {});
    void sources.poll(never);
    await new Promise(setImmediate);
    clock.ms += 3_000;
    expect(sources.outages()).toMatchObject([{ source: "consul-servers", reason: "no-leader" }]);
  });

  test("reports only the agent if it does not respond", async () => {
    const { sources, agent, clock, failing } = fixture();
    await sources.poll(never);
    clock.ms = 60_000;
    agent.self = () => failing(fault("timeout"));
    agent.leader = fault("timeout");
    await sources.poll(never);
    sources.reportRead("catalog", fault("timeout"));
    expect(sources.outages()).toMatchObject([{ source: "consul-agent", reason: "no-answer", forMs: 60_000 }]);
    expect([sources.isCatalogCurrent, sources.state]).toEqual([false, "unreachable"]);
  });

  test("reports an overdue request as an outage before it times out", async () => {
    const { sources, agent, clock } = fixture();
    await sources.poll(never);
    clock.ms = 10_000;
    agent.hangs = true;
    agent.self = () => new Promise(() => {});
    void sources.poll(never);
    expect(sources.outages()).toEqual([]);
    clock.ms += 2_000;
    expect(sources.outages()).toMatchObject([{ source: "consul-agent", reason: "no-answer", forMs: 12_000 }]);
  });

  test("reports a deleted token as a refusal, not as an unreachable agent", async () => {
    const { sources, agent, clock, failing } = fixture();
    const refusal = fault("permission", "agent.self: Consul does not know the ACL token");
    agent.self = () => failing(refusal);
    agent.leader = refusal;
    await sources.poll(never);
    expect(sources.outages()).toMatchObject([{ source: "consul-servers", reason: "refused", detail: refusal.message }]);
    expect([sources.isCatalogCurrent, sources.state, sources.refused]).toEqual([false, "connected", true]);
    clock.ms = 60_000;
    await sources.poll(never);
    expect(sources.outages()).toMatchObject([{ sinceMs: STARTED_AT_MS, forMs: 60_000 }]);
  });

  test("keeps the catalog current without agent:read, but not without permission to read it", async () => {
    const { sources, agent, failing } = fixture();
    agent.self = () => failing(fault("permission"));
    await sources.poll(never);
    expect(sources.isCatalogCurrent).toBe(true);
    // The token loses its policy. The agent's refusal must not hide the catalog's.
    sources.reportRead("catalog", fault("permission", "health.service: the ACL token lacks node:read"));
    await sources.poll(never);
    expect([sources.outages().map(({ source }) => source), sources.isCatalogCurrent]).toEqual([
      ["consul-catalog"],
      false,
    ]);
    agent.self = async () => SELF;
    await sources.poll(never);
    expect(sources.outages()).toMatchObject([{ source: "consul-catalog", reason: "refused" }]);
    expect(sources.isCatalogCurrent).toBe(false);
  });

  test("keeps the catalog current if only the read for a listing fails", async () => {
    const { sources } = fixture();
    await sources.poll(never);
    sources.reportRead("list", fault("timeout"));
    expect([sources.outages().map(({ source }) => source), sources.isCatalogCurrent]).toEqual([
      ["consul-catalog"],
      true,
    ]);
  });

  test("logs two lines for an hour without a leader, and recovers at the first poll after it", async () => {
    const { sources, agent, clock, lines } = fixture();
    await sources.poll(never);
    const planes = ["publishing kv", "publishing service", "usage statements"].map((name) => sources.health(name));
    for (const plane of planes) plane.up();
    lines.length = 0;
    agent.leader = { knownLeader: false };
    const ending = new AbortController();
    const hour = clock.ms + 3_600_000;
    const sleep = clock.sleep;
    let looks = 0;
    clock.sleep = async (ms) => {
      await sleep(ms);
      looks += 1;
      // A pending call times out after the poll has found the cause.
      for (const plane of planes)
        plane.down(new ConsulError(looks % 2 === 1 ? "no-leader" : "timeout", "kv.put", "why"));
      for (const read of ["catalog", "pins", "events", "list"] as const)
        sources.reportRead(read, new ConsulError(looks % 3 === 2 ? "server" : "no-leader", "kv.get", "why"));
      if (clock.ms >= hour) ending.abort();
    };
    await every(
      clock,
      () => sources.pollIntervalMs,
      () => sources.poll(never),
    )(ending.signal);
    expect(looks).toBeGreaterThan(3_000);
    agent.leader = { knownLeader: true };
    await sources.poll(never);
    expect(lines).toEqual(["consul leader: Dependency is down", "consul leader: Dependency is up"]);
    expect(sources.outages()).toEqual([]);
  });

  test("ends a catalog outage with the next successful read, and ignores a read that was aborted", async () => {
    const { sources } = fixture();
    await sources.poll(never);
    sources.reportRead("catalog", fault("permission"));
    expect(sources.isCatalogCurrent).toBe(false);
    sources.reportRead("catalog", undefined);
    sources.reportRead("catalog", fault("aborted"));
    expect([sources.isCatalogCurrent, sources.outages()]).toEqual([true, []]);
  });

  test("uses the default DNS domain until the agent has named its own", async () => {
    const { sources, agent } = fixture();
    expect(sources.dnsDomain).toBe("consul");
    agent.self = async () => ({ ...SELF, dnsDomain: "example" });
    await sources.poll(never);
    expect(sources.dnsDomain).toBe("example");
  });
});

describe("ConsulHealth with a cause in the agent's own warnings", () => {
  const causeOf = (cause: AgentCauseName) => () => ({ cause, node: "db-7", address: "10.4.0.7", sinceMs: 0 });
  const failingWrites = { isFailing: true, outage: { sinceMs: 0, forMs: 120_000 }, reset() {}, wroteAtMs: undefined };
  const leaderless = { state: "no-leader", observe() {} } as const;

  test.each([
    ["writes fail", { writes: failingWrites }, true],
    ["the server sees no leader", { ownAgent: leaderless }, false],
  ])("names a full disk in place of the general advice while %s", async (_, deps, knownLeader) => {
    const { sources, agent } = fixture({ ...deps, ownFault: causeOf("disk-full") });
    agent.leader = { knownLeader, lastContactMs: 0 };
    await sources.poll(never);
    expect(sources.outages()[0]?.detail).toMatch(
      /^The disk of the Consul server db-7 is full\. Advice: Do not stop any other server\. Free some space/,
    );
  });

  test("keeps the general advice beside a cause that explains no outage", async () => {
    const { sources, agent } = fixture({ ownAgent: leaderless, ownFault: causeOf("udp-gossip") });
    agent.leader = { knownLeader: false };
    await sources.poll(never);
    expect(consulAdvice(sources.outages()[0]!)).toMatch(/^Run `consul operator raft list-peers`/);
  });

  test("keeps the agent's description for the reader of the warnings only while that request hangs", async () => {
    const { sources, agent, clock, failing } = fixture();
    await sources.poll(never);
    agent.leader = { knownLeader: false };
    const described = [];
    for (const code of ["timeout", "unreachable"] as const) {
      clock.ms += 5_000;
      agent.self = () => failing(fault(code));
      await sources.poll(never);
      described.push(sources.lastAgent?.nodeName);
    }
    expect(described).toEqual([SELF.nodeName, undefined]);
  });

  test("makes no outage of the cause alone, which the signed record reports", async () => {
    const { sources } = fixture({ ownFault: causeOf("disk-full") });
    await sources.poll(never);
    expect(sources.outages()).toEqual([]);
  });
});

describe("ConsulHealth with WriteHealth", () => {
  /** Each phase lasts some seconds, with a write and a poll every ten. Returns the reasons of the outages after each. */
  async function play(...phases: [seconds: number, write: ConsulErrorCode | "ok", hasLeader?: boolean][]) {
    const time = { nowMs: () => clock.nowMs(), monoMs: () => clock.monoMs() };
    const writes = new WriteHealth(time);
    const { sources, clock, agent } = fixture({ writes });
    const reasons = [];
    for (const [seconds, write, knownLeader = true] of phases) {
      const kvPut = () => (write === "ok" ? Promise.resolve(true) : Promise.reject(fault(write)));
      const consul = writes.observing(Object.assign(new KvStore(), { kvPut }));
      agent.leader = { knownLeader, lastContactMs: 0 };
      for (const endMs = clock.ms + seconds * 1_000; clock.ms < endMs; clock.ms += 10_000) {
        await consul.kvPut("key", "value").catch(() => {});
        await sources.poll(never);
      }
      reasons.push(
        sources
          .outages()
          .map(({ reason }) => reason)
          .join(),
      );
    }
    return reasons;
  }

  test.each(["timeout", "server", "rate-limited"] as const)(
    "reports two minutes of %s until a write passes",
    async (code) => {
      expect(await play([110, code], [20, code], [10, "ok"])).toEqual(["", "no-writes", ""]);
    },
  );

  test("asks for the leader only while writes fail, and keeps its address if that request fails too", async () => {
    const leaderAddress = jest.fn((): Promise<string> => Promise.reject(fault("timeout")));
    leaderAddress.mockResolvedValueOnce("10.0.0.2:8300");
    const writes = { isFailing: false, outage: { sinceMs: 0, forMs: 120_000 }, reset() {}, wroteAtMs: undefined };
    const { sources, clock } = fixture({ writes, leaderAddress });
    for (const isFailing of [false, true, true]) {
      writes.isFailing = isFailing;
      await sources.poll(never);
      clock.ms += 5_000;
    }
    expect([leaderAddress.mock.calls.length, sources.outages()[0]?.leader]).toEqual([2, "10.0.0.2:8300"]);
  });

  test("does not take a refused token for an outage", async () => {
    expect(await play([600, "permission"])).toEqual([""]);
  });

  test("counts only the time under a leader", async () => {
    expect(await play([400, "timeout", false], [100, "timeout"], [50, "timeout"])).toEqual([
      "no-leader",
      "",
      "no-writes",
    ]);
  });
});
