import { nearPolicy, withZoneRule } from "../../../../../src/cli/placement/policies/derived-policy.js";
import { fetchStoredPolicy } from "../../../../../src/cli/placement/policies/policy-source.js";
import { storedRecordsInConsul } from "../../../../../src/features/placement/stored-records.js";
import { type HostSpec, RankedCluster } from "../../../../harness/ranked-cluster.js";

const NAME = "near-pg";
const SETTLE_MS = 100_000;
const parse = (bytes: Uint8Array) => JSON.parse(Buffer.from(bytes).toString()) as object;
const NEAR = parse(nearPolicy(NAME, { service: "db" }));

const labelled = (zones: string): HostSpec[] => zones.split("").map((zone) => ({ zone, label: zone }));
const inDatacenters = (zones: string, datacenters = zones): HostSpec[] =>
  zones.split("").map((zone, i) => ({ zone, datacenter: datacenters.charAt(i) }));
const apart = (us: number) => (a: HostSpec, b: HostSpec) => {
  const minUs = a.zone === b.zone ? 110 : us;
  return { minUs, p50Us: minUs + 20 };
};

/** The first host runs the database. */
async function start(hosts: HostSpec[], rttOf = apart(500), policy = NEAR) {
  const cluster = new RankedCluster(hosts.map((host, i) => ({ runsDatabase: i === 0, ...host })));
  cluster.rttOf = rttOf;
  await cluster.store(NAME, policy);
  const keeper = cluster.lead(NAME);
  const ranks = async (afterMs = SETTLE_MS) => {
    cluster.resample(0);
    await cluster.time.pass(afterMs);
    return cluster.ranks(NAME);
  };
  return { cluster, ranks, warnings: () => keeper.status()[0]?.warnings };
}

describe("the zone rule", () => {
  test.each([
    ["labelled zones", labelled("aabbcc"), 500, "113333"],
    ["labelled zones without any distance", labelled("aabb"), 110, "1133"],
    ["a lone node in the database's zone", labelled("abbcc"), 500, "12222"],
    ["datacenters that are zones", inDatacenters("aabb"), 300, "1133"],
    ["a datacenter of one node", inDatacenters("abb"), 500, "122"],
    ["datacenters that are roles in one zone", inDatacenters("aaaa", "wwxx"), 500, "1111"],
    ["datacenters that are roles across zones", inDatacenters("abcabc", "wwwxxx"), 500, "111111"],
    ["a datacenter for the database alone", inDatacenters("aaabb", "daabb"), 500, "11133"],
    ["one datacenter without labels", inDatacenters("aabb", "dddd"), 500, "1111"],
  ])("ranks %s", async (_, hosts, us, expected) => {
    const { ranks } = await start(hosts, apart(us));
    expect(await ranks()).toBe(expected);
  });

  test.each([labelled, inDatacenters])("holds while busy CPUs make the own zone look slower (%p)", async (layout) => {
    const busy = (a: HostSpec, b: HostSpec) => ({ ...apart(500)(a, b), p50Us: a.zone === b.zone ? 1_700 : 600 });
    const { ranks } = await start(layout("aabb"), busy);
    expect(await ranks()).toBe("1133");
  });

  test.each([{ isLossy: true }, { isStarved: true }])(
    "lets a node of the database's zone lose if %p",
    async (fault) => {
      const { cluster, ranks } = await start(labelled("aaabb"));
      cluster.change(2, fault);
      expect(await ranks()).toBe("11633");
    },
  );

  test.each([true, false])("lets a much slower node lose (the database has a sidecar: %s)", async (runsDatabase) => {
    const { cluster, ranks } = await start(labelled("aabb"));
    cluster.change(0, { runsDatabase });
    cluster.external = runsDatabase ? [] : [{ node: "db", nodeZone: "a" }];
    const slow = cluster.hosts[1];
    cluster.rttOf = (a, b) => (a === slow || b === slow ? { minUs: 6_000, p50Us: 6_000 } : apart(500)(a, b));
    expect(await ranks()).toBe("1322");
  });

  test.each([
    [1, 130],
    [3, 130],
    [3, 4_000],
  ])("trusts the target's label beside %i servers of unclear zone, at a median of %i µs", async (servers, p50Us) => {
    const server = { zone: "a", lacksClient: true, runsDatabase: false };
    const rttOf = (a: HostSpec, b: HostSpec) => ({
      ...apart(250)(a, b),
      ...(a.lacksClient !== b.lacksClient && { p50Us }),
    });
    const { cluster, ranks } = await start([...Array<HostSpec>(servers).fill(server), ...labelled("aabb")], rttOf);
    cluster.external = [{ node: "db", nodeZone: "a" }];
    expect((await ranks()).slice(servers)).toBe("1133");
  });

  test.each([
    ["down in Nomad", "aabb", { isDown: true }, {}, false],
    ["dead, but still ready in Nomad", "aabb", {}, { alive: false }, false],
    ["only without sidecars", "aabb", {}, {}, true],
    ["down, but no whole zone", "aaaa", { isDown: true }, { alive: false }, true],
  ])("decides whether to advise labels if the other clients are %s", async (_, zones, host, view, isAdvised) => {
    const { cluster, warnings } = await start(inDatacenters(zones));
    for (const index of [2, 3]) cluster.change(index, { lacksSidecar: true, ...host });
    for (const lost of cluster.resample(0).slice(2)) Object.assign(lost, view);
    await cluster.time.pass(SETTLE_MS);
    expect(warnings()?.[0]).toContain("All healthy nodes tie");
    expect(warnings()?.[0]?.includes('set "zone"')).toBe(isAdvised);
  });

  test("applies max_latency_ms to the measured latency", async () => {
    const rules = { links: [{ service: "db", max_latency_ms: 0.6 }] };
    const { ranks } = await start(labelled("aabb"), apart(500), { ...NEAR, rules });
    expect(await ranks()).toBe("1133");
  });

  test("leaves an older policy alone, and is turned on without losing its edits", async () => {
    const scoring = { link_weight: 1, ranges: { link_ms: { best: 0, worst: 300 } } };
    const older = { ...NEAR, tags: ["team:a"], scoring };
    const { cluster, ranks, warnings } = await start(labelled("aabb"), apart(500), older);
    expect(await ranks()).toBe("1111");
    expect(warnings()).toEqual([expect.stringContaining("`hypercore policy put near-pg --prefer-zone`")]);

    const { bytes } = await fetchStoredPolicy(NAME, storedRecordsInConsul(cluster.kv));
    const changed = parse(withZoneRule(NAME, bytes));
    expect(changed).toEqual({ ...older, tags: ["team:a", "ibrl:prefer-zone"] });
    await cluster.store(NAME, changed);
    expect(await ranks()).toBe("1133");
    expect(warnings()).toEqual([]);
  });

  test("cannot be turned on for a policy without a target", async () => {
    const stored = storedRecordsInConsul(new RankedCluster([]).kv);
    const { bytes } = await fetchStoredPolicy("cost-optimized", stored);
    expect(() => withZoneRule("cost-optimized", bytes)).toThrow("does not score the latency to a target");
  });
});

describe("the zone rule for a database host that has a sidecar, but no zone", () => {
  const hosts = [{ zone: "a", lacksClient: true }, ...labelled("aabb")];

  test.each([
    [290, "-1111"],
    [320, "-1133"],
  ])("needs a lead of 0.2 ms, and so ranks zones that are %i µs apart %s", async (us, expected) => {
    const { ranks } = await start(hosts, apart(us));
    expect(await ranks()).toBe(expected);
  });

  test("changes the zone only after another has led for ten minutes without a break", async () => {
    const { cluster, ranks } = await start(hosts);
    for (const zone of ["a", "b", "a", "b"]) {
      cluster.change(0, { zone });
      expect(await ranks(9 * 60_000)).toBe("-1133");
    }
    expect(await ranks(3 * 60_000)).toBe("-3311");
  });
});
