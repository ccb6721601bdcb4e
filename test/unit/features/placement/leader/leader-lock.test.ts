import { NomadError } from "../../../../../src/agents/nomad/api.js";
import { LeaderLock } from "../../../../../src/features/placement/leader/leader-lock.js";
import { readLeaderProblem } from "../../../../../src/features/placement/leader/leader-problem.js";
import { NOMAD_TEST_INTERVAL_MS, NomadAccess } from "../../../../../src/features/placement/leader/nomad-access.js";
import { every } from "../../../../../src/runtime/loops.js";
import { KvStore } from "../../../../harness/kv-store.js";
import { silentLogger } from "../../../../harness/loggers.js";
import { VirtualTime } from "../../../../harness/virtual-time.js";

class KvWithLocks extends KvStore {
  #sessions = 0;
  createSession = async () => `session-${++this.#sessions}`;
  renewSession = async () => true;
  destroySession = async (id: string) => {
    for (const [key, { session }] of this.entries) if (session === id) this.entries.delete(key);
  };
  acquireLock = async (key: string, session: string, value: string) => {
    if ((this.entries.get(key)?.session ?? session) !== session) return false;
    this.entries.set(key, { key, session, value: Buffer.from(value), modifyIndex: "1" });
    return true;
  };
}

async function twoControllers() {
  const clock = new VirtualTime(0);
  const consul = new KvWithLocks();
  const errors = new Map<string, NomadError["code"]>();
  const testedBy = new Set<string>();
  const locks = new Map<string, LeaderLock>();
  const { signal } = new AbortController();
  for (const host of ["first", "second"]) {
    const jobs = async () => {
      testedBy.add(host);
      const code = errors.get(host);
      if (code === "timeout") await clock.sleep(5_000);
      if (code !== undefined) throw new NomadError(code, "jobs", code);
      return { value: [], index: "1" };
    };
    const self = { nodeRef: { node: "controller", nodeId: "", datacenter: "dc1", address: "127.0.0.1" } };
    const deps = { consul, clock, self, host: () => host };
    const nomadAccess = new NomadAccess({ nomad: { jobs }, isController: true, logger: silentLogger, ...deps });
    const lock = new LeaderLock({ nomadAccess, ...deps });
    locks.set(host, lock);
    void every(clock, 1_000, () => lock.hold(signal))(signal);
    void every(clock, NOMAD_TEST_INTERVAL_MS, () => lock.isHeld && nomadAccess.testAsLeader(signal))(signal);
    await clock.pass(1_500);
  }
  const leaders = () => [...locks].filter(([, lock]) => lock.isHeld).map(([host]) => host);
  return { clock, consul, errors, testedBy, leaders, problem: () => readLeaderProblem(consul, "dc1") };
}

describe("LeaderLock with NomadAccess", () => {
  test.each(["unreachable", "timeout", "no-leader", "permission"] as const)(
    "hands over after 30 s of the error %s, and leaves no problem stored",
    async (code) => {
      const { clock, errors, leaders, problem } = await twoControllers();
      errors.set("first", code);
      await clock.pass(29_000);
      expect(leaders()).toEqual(["first"]);
      await clock.pass(13_000);
      expect(leaders()).toEqual(["second"]);
      expect(await problem()).toBeUndefined();
    },
  );

  test("keeps the lock through short outages, while the standby asks Nomad nothing", async () => {
    const { clock, errors, leaders, testedBy } = await twoControllers();
    for (let outage = 0; outage < 5; outage++) {
      errors.set("first", "unreachable");
      await clock.pass(20_000);
      errors.clear();
      await clock.pass(10_000);
    }
    expect(leaders()).toEqual(["first"]);
    expect([...testedBy]).toEqual(["first"]);
  });

  test("leaves the lock free while Nomad refuses both, and each stores its reason once", async () => {
    const { clock, consul, errors, leaders, problem } = await twoControllers();
    errors.set("first", "permission").set("second", "permission");
    await clock.pass(600_000);
    expect(leaders()).toEqual([]);
    expect(await problem()).toEqual({ host: "second", isController: true, isRefused: true, error: "permission" });
    expect(consul.writes).toHaveLength(2);
    errors.delete("first");
    await clock.pass(11_000);
    expect(leaders()).toEqual(["first"]);
    expect(await problem()).toBeUndefined();
  });
});
