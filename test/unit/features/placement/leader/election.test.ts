import { ConsulError } from "../../../../../src/agents/consul/api.js";
import { Election } from "../../../../../src/features/placement/leader/election.js";
import { allMetrics } from "../../../../harness/all-metrics.js";
import { VirtualTime } from "../../../../harness/virtual-time.js";

const refuse = () => Promise.reject(new ConsulError("permission", "session.create", "denied"));

function startElection(hold: () => Promise<boolean>) {
  const clock = new VirtualTime(0);
  const metrics = allMetrics({ defaults: false });
  const lock = { hold, acquisitions: 1, isReleased: false, release: async () => void (lock.isReleased = true) };
  const election = new Election({ lock, clock, metrics, health: { onResult: () => {} } });
  const stopping = new AbortController();
  void election.run(stopping.signal);
  const gauge = async () => /^hypercore_ibrl_placement_leader (\d)$/m.exec(await metrics.registry.metrics())?.[1];
  return { clock, lock, election, stopping, gauge };
}

describe("Election", () => {
  test.each([
    ["is refused", refuse],
    ["gets no response", () => new Promise<boolean>(() => {})],
  ])("exports that it does not lead if its request for the lock %s", async (_, hold) => {
    expect(await startElection(hold).gauge()).toBe("0");
  });

  test("keeps its term through an error of Consul, but exports that it does not lead", async () => {
    const { clock, lock, election, gauge } = startElection(async () => true);
    await clock.pass(1_500);
    expect([election.term, await gauge()]).toEqual([1, "1"]);
    lock.hold = refuse;
    await clock.pass(1_000);
    expect([election.term, await gauge()]).toEqual([1, "0"]);
  });

  test("announces a win, a lock that was lost and regained at once, and a loss", async () => {
    const { clock, lock, election } = startElection(async () => true);
    const terms: unknown[] = [];
    election.onChange(() => terms.push(election.term));
    await clock.pass(5_000);
    lock.acquisitions++;
    await clock.pass(5_000);
    lock.hold = async () => false;
    await clock.pass(5_000);
    expect(terms).toEqual([1, 2, undefined]);
  });

  test("renews while the leader's work hangs, releases only after it, and still leads for the shutdown", async () => {
    let holds = 0;
    const { clock, lock, election, stopping } = startElection(async () => ++holds > 0);
    void election.releaseAfter(() => clock.sleep(30_000))(stopping.signal);
    await clock.pass(20_500);
    expect(holds).toBe(21);
    stopping.abort();
    await clock.pass(9_000);
    expect(lock.isReleased).toBe(false);
    await clock.pass(1_000);
    expect([lock.isReleased, election.isLeading]).toEqual([true, true]);
  });
});
