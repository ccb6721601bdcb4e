/** Tests in virtual time that no move takes a group off an open client while Nomad could choose a closed one. */
import type { Access } from "../../../../../src/beacon/diagnosis/reach/access.js";
import { stayText } from "../../../../../src/features/steering/moves/stay-reason.js";
import { isStranded } from "../../../../../src/features/steering/notices/blocked-moves.js";
import { MAX_REASON_LENGTH } from "../../../../../src/features/steering/notices/stored-notices.js";
import { guardSpread, rankAffinities } from "../../../../../src/features/steering/ranks/blocks.js";
import type { Rank } from "../../../../../src/features/steering/ranks/rank.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";

const DYNAMIC = { DynamicPorts: [{ Label: "http", HostNetwork: "default" }] };
const serviceWith = (Type: string) => ({
  ShutdownDelay: 20e9,
  Services: [{ Name: "web", PortLabel: "http", Checks: [{ Name: "http", Type }] }],
});
const ON_HOST = { Networks: [{ Mode: "host", ...DYNAMIC }], ...serviceWith("http") };
const BRIDGED = { Networks: [{ Mode: "bridge", ...DYNAMIC }], ...serviceWith("http") };
const FOLLOWING = { Affinities: rankAffinities("near"), Spreads: [guardSpread("near")] };

/** The access to a client's own port, and after a space to its containers. A client of release 0.16 has none. */
type Ports = Access | `${Access} ${Access}` | "none";

interface Setting {
  ports: Ports[];
  group?: object;
  ranks?: Rank[];
}

/** By default, the job follows a failover from node 1 to the other two, and its replacements land on node 2. */
function cluster({ ports, group = ON_HOST, ranks = [3, 1, 1] }: Setting, job: object = {}) {
  const model = Object.assign(new EligibilityModel(ports.length), { ranks });
  const setPorts = (n: number, text: Ports, isAccepted = false) => {
    const [host, containers = "not-offered"] = text.split(" ") as [Access, Access?];
    model.hosts.get(`node-${n}`)!.ports = text === "none" ? undefined : { host, containers, isAccepted };
  };
  ports.forEach((text, i) => setPorts(i + 1, text));
  const options = { hasMeta: false, followsRanks: true, replacesOnNode: 2, group: { ...FOLLOWING, ...group }, ...job };
  const addJob = (name: string) => model.addJobOnNodes(name, [1, 1, 1], options);
  addJob("api");
  model.startFollowingLeader("on", 60_000);
  /** Advances the time, and makes all replacements healthy. Returns the number of stops so far. */
  const stopsAfterMinutes = async (minutes: number) => {
    for (let step = 0; step < minutes * 4; step++) {
      await model.passSeconds(15);
      for (const { allocations } of model.jobs.values()) for (const one of allocations) one.isHealthy = one.isLive;
    }
    expect(model.errors).toEqual([]);
    return model.calls.filter((call) => call.startsWith("stop")).length;
  };
  const reason = async () => (await model.ledger()).following?.stays[0]?.reason;
  return { model, setPorts, addJob, stopsAfterMinutes, reason };
}

const BESIDE_CLOSED: Ports[] = ["open", "open", "closed"];

describe("a closed client", () => {
  test.each<Setting & { title: string; holds: boolean }>([
    { title: "a group with a dynamic port", ports: BESIDE_CLOSED, holds: true },
    { title: "a group, although it has a worse rank", ports: BESIDE_CLOSED, ranks: [3, 1, 4], holds: true },
    { title: "a group that its guard keeps off it", ports: BESIDE_CLOSED, ranks: [3, 1, 6], holds: false },
    { title: "a group without a port", ports: BESIDE_CLOSED, group: {}, holds: false },
    {
      title: "a group with only a static port",
      ports: BESIDE_CLOSED,
      group: { ...ON_HOST, Networks: [{ ReservedPorts: [{ Label: "http", Value: 80 }] }] },
      holds: false,
    },
    { title: "a group in a cluster without an open client", ports: ["closed", "closed", "closed"], holds: false },
    { title: "a group on a closed client", ports: ["closed", "open", "closed"], holds: false },
    { title: "a group on a client that offers no port", ports: ["none", "open", "closed"], holds: false },
    { title: "a group on a client that awaits its result", ports: ["awaited", "open", "closed"], holds: true },
    { title: "the same, if no client is open", ports: ["awaited", "awaited", "closed"], holds: false },
    { title: "a group beside clients that offer no port", ports: ["open", "none", "not-offered"], holds: false },
    { title: "a group on the host, by its containers", ports: ["open", "open", "open closed"], holds: false },
    {
      title: "a bridged group, by its containers",
      ports: ["open", "open", "open closed"],
      group: BRIDGED,
      holds: true,
    },
    {
      title: "a bridged group, while it is empty",
      ports: ["open open", "open", "closed"],
      group: BRIDGED,
      holds: true,
    },
    {
      title: "a bridged group, if a container there is reached",
      ports: ["open open", "open open", "closed open"],
      group: BRIDGED,
      holds: false,
    },
    {
      title: "a bridged group whose ports bypass the same firewall on its own client",
      ports: ["closed open", "closed open", "closed"],
      group: BRIDGED,
      holds: false,
    },
    {
      title: "such a group, if the containers have failed",
      ports: ["closed open", "closed open", "closed closed"],
      group: BRIDGED,
      holds: true,
    },
  ])("holds $title: $holds", async ({ holds, ...setting }) => {
    const { model, stopsAfterMinutes } = cluster(setting);
    const outcome = (await stopsAfterMinutes(3)) === 0 ? await model.stayCodes() : "moves";
    expect(outcome).toEqual(holds ? ["closed-client"] : "moves");
  });

  test("holds rebalancing, and is named", async () => {
    const job = { followsRanks: undefined, rebalance: "true", group: ON_HOST };
    const { setPorts, stopsAfterMinutes, reason } = cluster({ ports: BESIDE_CLOSED }, job);
    expect(await stopsAfterMinutes(30)).toBe(0);
    expect(await reason()).toMatch(/Nomad could choose node-3, whose dynamic ports/);
    setPorts(3, "open");
    expect(await stopsAfterMinutes(1)).toBeGreaterThan(0);
  });

  test("holds a group on a faulty node, which the history then reports", async () => {
    const job = { followsRanks: undefined, hasMeta: true, group: ON_HOST };
    const { model, stopsAfterMinutes } = cluster({ ports: [...BESIDE_CLOSED, "open"], ranks: [1, 1, 1, 1] }, job);
    model.hosts.get("node-1")!.condition = "bad";
    expect([await stopsAfterMinutes(10), model.ineligibleNodes]).toEqual([0, [1]]);
    expect((await model.ledger()).refusals?.[0]?.reason).toContain("Nomad could choose node-3");
    model.setEligible(model.client(3), false);
    expect(await stopsAfterMinutes(1)).toBeGreaterThan(0);
  });

  test.each<[string, (parts: ReturnType<typeof cluster>) => unknown]>([
    ["is ineligible", ({ model }) => model.setEligible(model.client(3), false)],
    ["has an accepted silence", ({ setPorts }) => setPorts(3, "closed", true)],
    ["is in another pool", ({ model }) => (model.client(3).pool = "dmz")],
  ])("holds nothing once it %s", async (_, change) => {
    const parts = cluster({ ports: BESIDE_CLOSED });
    expect(await parts.stopsAfterMinutes(3)).toBe(0);
    change(parts);
    expect(await parts.stopsAfterMinutes(1)).toBeGreaterThan(0);
  });

  test("holds no group whose constraints rule it out", async () => {
    const Constraints = [{ LTarget: "${node.class}", Operand: "!=", RTarget: "dmz" }];
    const { model, stopsAfterMinutes } = cluster({ ports: BESIDE_CLOSED, group: { ...ON_HOST, Constraints } });
    model.excludedNodes = [3];
    expect(await stopsAfterMinutes(3)).toBeGreaterThan(0);
  });

  test("holds no group with distinct_hosts that already runs there", async () => {
    const group = { ...ON_HOST, Constraints: [{ Operand: "distinct_hosts", RTarget: "true" }] };
    const { model, stopsAfterMinutes } = cluster({ ports: [...BESIDE_CLOSED, "open"], ranks: [3, 1, 1, 1], group });
    model.jobs.get("api")!.allocations.forEach((one, i) => (one.clientId = `client-${[1, 3, 4][i]}`));
    expect(await stopsAfterMinutes(3)).toBe(1);
  });

  test("stays closed for ten minutes without a result, as while IBRL is updated", async () => {
    const { setPorts, stopsAfterMinutes } = cluster({ ports: BESIDE_CLOSED });
    await stopsAfterMinutes(2);
    setPorts(3, "none");
    expect([await stopsAfterMinutes(9.5), await stopsAfterMinutes(2)]).toEqual([0, 3]);
  });

  test("causes the message about a blocked move, which has room for the whole advice", () => {
    const nodes = ["a", "b"].map((last) => `ip-10-100-200-30${last}`);
    const reason = { code: "closed-client", nodes, isContainers: false } as const;
    expect(isStranded({ namespace: "", jobId: "", group: "", allocationId: "", goal: "rank", reason })).toBe(true);
    expect(stayText(reason, 0).length).toBeLessThan(MAX_REASON_LENGTH);
  });
});

describe("a client without a result", () => {
  const NEW: Ports[] = ["open", "open", "awaited"];

  test("holds a move until its first result", async () => {
    const { setPorts, stopsAfterMinutes, reason } = cluster({ ports: NEW });
    expect([await stopsAfterMinutes(3), await reason()]).toEqual([0, expect.stringContaining("node-3")]);
    setPorts(3, "open");
    expect(await stopsAfterMinutes(1)).toBeGreaterThan(0);
  });

  test("is awaited for ten minutes at most", async () => {
    const { stopsAfterMinutes } = cluster({ ports: NEW });
    expect([await stopsAfterMinutes(9.5), await stopsAfterMinutes(2)]).toEqual([0, 3]);
  });

  const UNTESTED: Setting = { ports: ["open open", "open"], ranks: [3, 1], group: BRIDGED };

  test.each<[Ports, number, string]>([
    ["open open", 4, "better-nodes-taken"],
    ["open closed", 1, "closed-client"],
  ])("takes one bridged move of all jobs, until it is %s", async (result, stops, code) => {
    const { model, addJob, setPorts, stopsAfterMinutes } = cluster(UNTESTED);
    addJob("shop");
    expect([await stopsAfterMinutes(4), await model.stayCodes()]).toEqual([1, ["untested-client"]]);
    setPorts(2, "open awaited");
    expect(await stopsAfterMinutes(1)).toBe(1);
    setPorts(2, result);
    expect([await stopsAfterMinutes(5), await model.stayCodes()]).toEqual([stops, [code]]);
  });

  test("takes no second one under a new leader, until ten minutes have passed", async () => {
    const { model, stopsAfterMinutes } = cluster(UNTESTED);
    expect(await stopsAfterMinutes(2)).toBe(1);
    model.startFollowingLeader("on", 60_000);
    expect([await stopsAfterMinutes(8), await stopsAfterMinutes(3)]).toEqual([1, 2]);
  });

  test("does not hold up a group whose containers are never called", async () => {
    const { stopsAfterMinutes } = cluster({ ...UNTESTED, group: { ...BRIDGED, ...serviceWith("tcp") } });
    expect(await stopsAfterMinutes(4)).toBe(2);
  });
});
