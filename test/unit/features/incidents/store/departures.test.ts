import type { Member } from "../../../../../src/agents/consul/api.js";
import type { EndedFault, Fault } from "../../../../../src/beacon/diagnosis/summary/faults.js";
import { digestPrefix } from "../../../../../src/beacon/records/record-digest.js";
import { DAY_MS, HOUR_MS } from "../../../../../src/base/text/time-text.js";
import type { NodeFault } from "../../../../../src/beacon/trust/node-view.js";
import { Departures, type LastState } from "../../../../../src/features/incidents/store/departures.js";
import { readRoster, rosterKey } from "../../../../../src/sidecar/view/roster.js";
import { KvStore } from "../../../../harness/kv-store.js";
import { silentLogger } from "../../../../harness/loggers.js";
import { manualClock } from "../../../../harness/manual-clock.js";

const { signal } = new AbortController();
const NAMES = ["writer", "peer", "web"];
const digestOf = (digit: string) => `${digestPrefix("web")}${digit.repeat(16)}.${"0".repeat(16)}.${"0".repeat(8)}`;

/** The node "web" is the one that goes. */
async function cluster() {
  const [kv, clock] = [new KvStore(), manualClock()];
  clock.ms = DAY_MS;
  await kv.kvPut(rosterKey("dc2"), JSON.stringify({ voters: 3, servers: [], missingClients: [] }));
  await kv.kvPut(digestOf("a"), "");
  const world = {
    clients: new Set(NAMES),
    isNomadDown: false,
    drains: [] as { clientId: string; startedAtMs: number; endedAtMs: number | undefined }[],
    sidecars: new Map<string, NodeFault | undefined>(NAMES.map((name) => [name, undefined])),
    member: { name: "web", address: "192.0.2.1", status: "alive" } as Member,
    nodeId: "web",
    signedClientId: "web" as string | undefined,
    signed: {} as Partial<LastState["record"]>,
    present: [] as Fault[],
    ended: [] as EndedFault[],
    lease: { isHeld: true, term: 1 },
  };
  const fromNomad = <T>(value: T) =>
    world.isNomadDown ? Promise.reject(new Error("no leader")) : Promise.resolve(value);
  const lastStateOf = (node: string): LastState => {
    const nomadNodeId = node === "web" ? world.signedClientId : node;
    const record = { nodeId: node, issuedAtMs: DAY_MS, validityMs: 180_000, ...(nomadNodeId && { nomadNodeId }) };
    return { record: { ...record, ...(node === "web" && world.signed) }, key: { hex: "a".repeat(64) } };
  };
  const newWriter = () =>
    new Departures({
      consul: Object.assign(kv, {
        members: async () => [world.member],
        deregisterInCatalog: async (node: string) => void world.sidecars.delete(node),
      }),
      nomad: {
        drainedClients: () => fromNomad(world.drains.filter(({ clientId }) => world.clients.has(clientId))),
        clients: () =>
          fromNomad(
            [...world.clients].map((id) => ({
              id,
              modifyIndex: 1,
              createIndex: 1,
              isReady: true,
              isDraining: false,
              lastDrain: "",
              isEligible: true,
              datacenter: "",
              pool: "",
            })),
          ),
      },
      clock,
      logger: silentLogger,
      lease: world.lease,
      ownClientId: () => "writer",
      lastStateOf,
      readCatalog: async () => ({
        datacenter: "dc2",
        sidecars: new Map(world.sidecars),
        nodes: [{ node: "web", nodeId: world.nodeId, address: "192.0.2.1", datacenter: "dc2" }],
      }),
    });
  let departures = newWriter();
  const outage = (): Fault => ({
    finding: { kind: "no-answer", scope: "host", level: "bad", nodes: ["web"], links: 2, sinceMs: clock.ms },
  });
  return {
    kv,
    clock,
    world,
    outage,
    changeWriter: () => void (departures = newWriter()),
    observe: () => departures.unplanned(world, "dc2", signal),
    drain: (isComplete = true) => {
      world.drains = [{ clientId: "web", startedAtMs: clock.ms, endedAtMs: isComplete ? clock.ms : undefined }];
    },
    vanish: () => {
      world.sidecars.set("web", { what: "node-down" });
      world.member.status = "failed";
      world.present = [{ ...outage(), condition: "down" }];
    },
    runFor: async (seconds: number) => {
      let isReported = false;
      for (const endMs = clock.ms + seconds * 1_000; clock.ms < endMs; clock.ms += 5_000) {
        await departures.round(signal).catch((error: Error) => expect(error.message).toBe("no leader"));
        const { present, ended } = await departures.unplanned(world, "dc2", signal);
        isReported ||= present.length + ended.length > 0;
      }
      return { isReported, isSignedOff: !world.sidecars.has("web") };
    },
  };
}

type World = Awaited<ReturnType<typeof cluster>>["world"];
const DEPARTED = { isReported: false, isSignedOff: true };
const MISSED = { isReported: true, isSignedOff: false };

describe("Departures, after a drain", () => {
  test.each([
    [0, DEPARTED],
    [59, DEPARTED],
    [61, MISSED],
  ])("a client that vanishes %d minutes later: %j", async (minutes, outcome) => {
    const { drain, vanish, runFor } = await cluster();
    drain();
    await runFor(60 * minutes);
    vanish();
    expect(await runFor(600)).toEqual(outcome);
  });

  test.each([true, false])(
    "the next writer knows the drain of a purged client (seen as complete: %s)",
    async (isComplete) => {
      const { world, drain, vanish, changeWriter, runFor } = await cluster();
      drain(isComplete);
      await runFor(20);
      vanish();
      world.clients.delete("web");
      changeWriter();
      expect(await runFor(10)).toEqual(DEPARTED);
    },
  );

  test.each([
    [false, 0],
    [true, 1],
  ])("a new writer asks Nomad for drains before its first incidents (Nomad is down: %s)", async (isDown, faults) => {
    const { world, drain, vanish, observe } = await cluster();
    drain();
    vanish();
    world.isNomadDown = isDown;
    expect((await observe()).present).toHaveLength(faults);
  });

  test("reports a client that dies during its drain, also when the drain then completes and it is purged", async () => {
    const { world, drain, vanish, runFor } = await cluster();
    drain(false);
    vanish();
    expect(await runFor(30)).toEqual(MISSED);
    drain();
    expect(await runFor(600)).toEqual(MISSED);
    world.clients.delete("web");
    expect(await runFor(600)).toEqual(MISSED);
  });

  test("reports a client that has been eligible since", async () => {
    const { world, drain, vanish, runFor } = await cluster();
    drain();
    for (const drains of [world.drains, [], world.drains]) {
      world.drains = drains;
      await runFor(10);
    }
    vanish();
    expect(await runFor(60)).toEqual(MISSED);
  });

  test.each([
    { afterS: 300, signs: {}, isNomadBack: true, outcome: MISSED },
    { afterS: 1_800, signs: {}, isNomadBack: false, outcome: MISSED },
    { afterS: 300, signs: { isDrained: true } as const, isNomadBack: true, outcome: DEPARTED },
    { afterS: 20, signs: {}, isNomadBack: true, outcome: DEPARTED },
  ])("without Nomad, believes a sidecar that signs $signs after $afterS s", async (given) => {
    const { world, clock, drain, vanish, runFor } = await cluster();
    drain();
    await runFor(5);
    world.isNomadDown = true;
    await runFor(given.afterS);
    world.signed = { issuedAtMs: clock.ms, ...given.signs };
    world.isNomadDown = !given.isNomadBack;
    vanish();
    expect(await runFor(60)).toEqual(given.outcome);
  });

  test("reports the outage of a client that has stayed, once it is eligible again", async () => {
    const { world, drain, outage, runFor } = await cluster();
    drain();
    world.present = [outage()];
    expect(await runFor(600)).toEqual({ isReported: false, isSignedOff: false });
    world.drains = [];
    expect(await runFor(70)).toEqual(MISSED);
  });

  test.each([120, 2_400])("reports a purged client that is back in service after %d s", async (seconds) => {
    const { world, clock, drain, vanish, runFor } = await cluster();
    drain();
    await runFor(20);
    world.clients.delete("web");
    await runFor(seconds);
    world.clients.add("web");
    world.drains = [];
    world.signed = { issuedAtMs: clock.ms };
    vanish();
    expect(await runFor(600)).toEqual(MISSED);
  });

  test.each(["loss", "slow"] as const)("reports a fault of the kind %s, which is no outage", async (kind) => {
    const { world, drain, outage, runFor } = await cluster();
    drain();
    world.present = [{ finding: { ...outage().finding, kind } }];
    expect(await runFor(60)).toEqual(MISSED);
  });

  test("reports a Consul server", async () => {
    const { world, drain, vanish, runFor } = await cluster();
    drain();
    vanish();
    world.present[0]!.finding.hint = { type: "quorum", failureTolerance: 0 };
    expect(await runFor(60)).toEqual(MISSED);
  });

  test("excuses the outage in the peers' history, but not the death of a successor", async () => {
    const { world, clock, drain, outage, vanish, changeWriter, runFor } = await cluster();
    drain();
    world.ended = [{ ...outage(), sinceMs: clock.ms, untilMs: clock.ms + 40_000 } as EndedFault];
    await runFor(60);
    world.clients.add((world.signedClientId = "successor"));
    changeWriter();
    expect((await runFor(600)).isReported).toBe(false);
    vanish();
    expect(await runFor(60)).toEqual(MISSED);
  });

  test("writes the roster only for a change, and forgets the drain after a day", async () => {
    const { kv, clock, drain, runFor } = await cluster();
    const writes = kv.writes.length;
    drain();
    await runFor(600);
    clock.ms += 2 * DAY_MS;
    await runFor(600);
    expect([kv.writes.length - writes, await readRoster(kv, "dc2")]).toMatchObject([2, { voters: 3, drains: [] }]);
  });
});

describe("Departures, without a drain", () => {
  async function dayAfterFailure() {
    const failed = await cluster();
    failed.vanish();
    failed.clock.ms += DAY_MS;
    return failed;
  }

  test("reports a client that Nomad has forgotten until its last state is a day old, under any writer", async () => {
    const { world, clock, vanish, changeWriter, runFor } = await cluster();
    vanish();
    world.clients.delete("web");
    expect(await runFor(3_600)).toEqual(MISSED);
    clock.ms += 22 * HOUR_MS;
    changeWriter();
    expect(await runFor(3_600)).toEqual(MISSED);
    expect((await runFor(330)).isSignedOff).toBe(true);
  });

  test("signs off for a failed client once Nomad has not known it for five minutes in a row", async () => {
    const { kv, world, runFor } = await dayAfterFailure();
    for (const seconds of [3_600, 30]) {
      world.clients.add("web");
      await runFor(seconds);
      world.clients.delete("web");
      expect(await runFor(300)).toEqual(MISSED);
    }
    expect([(await runFor(30)).isSignedOff, kv.entries.has(digestOf("a"))]).toEqual([true, false]);
  });

  test.each<[string, (world: World) => unknown]>([
    ["Nomad does not answer", (world) => (world.isNomadDown = true)],
    ["Nomad lists no client", (world) => world.clients.clear()],
    ["Nomad does not list the writer", (world) => world.clients.delete("writer") && world.sidecars.delete("writer")],
    ["a live node belongs to another Nomad", (world) => world.clients.delete("peer")],
    ["the node is a Consul server", (world) => (world.member.serverId = "id")],
    ["the node has signed no client ID", (world) => (world.signedClientId = undefined)],
    ["the node is back in the gossip pool", (world) => (world.member.status = "alive")],
    ["only the sidecar is down", (world) => world.sidecars.set("web", { what: "sidecar-down" })],
    ["another sidecar is the writer", (world) => (world.lease.isHeld = false)],
  ])("changes nothing if %s", async (_, change) => {
    const { kv, world, runFor } = await dayAfterFailure();
    world.clients.delete("web");
    change(world);
    expect([await runFor(900), kv.entries.has(digestOf("a"))]).toEqual([MISSED, true]);
  });

  test.each([
    ["client", "server-1", true],
    ["server", "web", false],
  ])("judges a %s that failed before the writer's agent joined by the roster", async (_, server, isSignedOff) => {
    const { kv, world, runFor } = await dayAfterFailure();
    const servers = [{ node: server, nodeId: "6019f926-cbfc-f0a4-4e47-65f2cd685e5f", address: "192.0.2.7" }];
    await kv.kvPut(rosterKey("dc2"), JSON.stringify({ voters: 3, servers, missingClients: [] }));
    world.member = { name: "writer", address: "192.0.2.2", status: "alive" } as Member;
    world.clients.delete("web");
    expect(await runFor(360)).toEqual({ isReported: true, isSignedOff });
  });

  test("deletes the digest of a vanished machine once another has its name, and keeps the successor's", async () => {
    const { kv, world, runFor } = await cluster();
    const digests = async () => (await kv.kvKeys(digestPrefix("web"))).value;
    world.sidecars.delete("web");
    await runFor(10);
    expect(await digests()).toEqual([digestOf("a")]);
    world.nodeId = "successor";
    await kv.kvPut(digestOf("b"), "");
    await runFor(10);
    expect(await digests()).toEqual([digestOf("b")]);
  });
});
