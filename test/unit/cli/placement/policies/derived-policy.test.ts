import { awaitRanks } from "../../../../../src/cli/placement/policies/await-ranks.js";
import {
  keepExisting,
  likePolicy,
  nearPolicy,
  parseAmong,
  withHostChoice,
} from "../../../../../src/cli/placement/policies/derived-policy.js";
import { parseNear } from "../../../../../src/cli/placement/policies/near-flag.js";
import {
  rejectMisreadName,
  rejectSecondNear,
  rejectSeveralHosts,
} from "../../../../../src/cli/placement/policies/near-target.js";
import { ConsulError } from "../../../../../src/agents/consul/api.js";
import type { Instance } from "../../../../../src/features/placement/targets/instance.js";
import { storedRecordsInConsul } from "../../../../../src/features/placement/stored-records.js";
import { verifyStoredPolicy } from "../../../../../src/policy/stored-policy.js";
import { RankedCluster } from "../../../../harness/ranked-cluster.js";
import { STUCK_SYSTEM_JOB, stuckServiceOn } from "../../../../harness/stuck-jobs.js";

const fileNear = (near: string) =>
  JSON.parse(Buffer.from(nearPolicy("near-pg", parseNear(near, {}))).toString()) as object;
const twoZones = () =>
  new RankedCluster(["a", "b"].flatMap((zone) => [{ zone, runsDatabase: true, tags: [zone] }, { zone }]));

describe("parseNear", () => {
  test.each([
    ["orders", { service: "orders" }],
    ["master.pg_15.service.consul", { service: "pg_15", tag: "master" }],
    ["v1.2.redis", { service: "redis", tag: "v1.2" }],
  ])("stores %s in separate fields, for latency and for price", (near, fields) => {
    expect(fileNear(near)).toMatchObject({ traffic: [fields], rules: { links: [fields] } });
  });

  test.each(["", "db.", ".db", "a b.db", "db:5432", "db.service.dc2.consul"])("refuses %j", (near) => {
    expect(() => parseNear(near, {})).toThrow("is not SERVICE or TAG.SERVICE");
  });
});

describe("rejectSecondNear", () => {
  test("gives the whole command for each service", () => {
    expect(() => rejectSecondNear(["p", "--near", "rw.mysql", "--consul", "--near=redis"])).toThrow(
      "the most round trips. Run one of these:\n" +
        "  hypercore policy put p --consul --near rw.mysql\n  hypercore policy put p --consul --near redis",
    );
    expect(() => rejectSecondNear(["p", "--near", "redis"])).not.toThrow();
  });

  test.each(["rw.mysql,redis", "rw.mysql, redis"])("gives the same advice for the list %j", (list) => {
    expect(() => rejectSecondNear(["p", "--near", list])).toThrow(/round trips.*--near rw.mysql\n.*--near redis$/s);
  });

  test("does not repeat a connection string", () => {
    expect(() => rejectSecondNear(["p", "--near", "db", "--near", "redis://:secret@cache"])).toThrow(/TAG\.SERVICE$/);
  });
});

describe("rejectMisreadName", () => {
  const check = (near: string, ...registered: string[]) => {
    const services = async (names: readonly string[]) =>
      new Map(names.map((name) => [name, registered.includes(name.replace(/\[.*/, "")) ? [{ node: "db-1" }] : []]));
    return rejectMisreadName("p", parseNear(near, {}), { services });
  };

  test.each([
    ["primary.billing_db", "billing-db", "primary.billing-db"],
    ["PG_16", "pg-16", "pg-16"],
    ["pg.main", "pg-main", "pg-main"],
    ["master.eu.pg_main", "eu-pg-main", "master.eu-pg-main"],
  ])("for %s and the service %s, suggests %s", async (near, registered, meant) => {
    await expect(check(near, registered)).rejects.toThrow(`Did you mean --near ${meant}?`);
  });

  test("names the flag for a service that only Nomad's registry has, unless a provider is given", async () => {
    const services = async () => new Map([["redis[nomad=default]", [{ node: "one" }]]]);
    const put = (provider?: "consul" | "nomad") =>
      rejectMisreadName("p", parseNear("rw.redis", { provider }), { services });
    await expect(put()).rejects.toThrow("Add --provider nomad.");
    await expect(put("nomad")).resolves.toBeUndefined();
    await expect(put("consul")).resolves.toBeUndefined();
  });

  test("refuses three labels only if their service has no instance", async () => {
    await expect(check("orders.example.com")).rejects.toThrow("policy put p --near orders.example.com --subnets");
    await expect(check("v1.2.redis", "redis")).resolves.toBeUndefined();
    await expect(check("primary.pg.service.consul")).resolves.toBeUndefined();
  });

  test("accepts a name that has instances, one without a similar service, and one that it cannot read", async () => {
    await expect(check("primary.a_b", "a_b", "a-b")).resolves.toBeUndefined();
    await expect(check("primary.a_b", "other")).resolves.toBeUndefined();
    const services = () => Promise.reject(new ConsulError("permission", "health.service", "denied"));
    await expect(rejectMisreadName("p", { service: "a_b", tag: "v1.2" }, { services })).resolves.toBeUndefined();
  });
});

describe("rejectSeveralHosts", () => {
  const check = (near: string, ...instances: Instance[]) =>
    rejectSeveralHosts(parseNear(near, {}), {
      services: async (names) => new Map(names.map((one) => [one, instances])),
    });
  const [writer, reader] = [
    { node: "sql-7", tags: ["rw"] },
    { node: "sql-9", tags: ["ro"] },
  ];

  test("names the hosts, the tags and the flag", async () => {
    await expect(check("ledger", writer, reader)).rejects.toThrow(
      'The service "ledger" is on 2 hosts: sql-7, sql-9. If one is the primary, add its tag, as in --near TAG.ledger. ' +
        "The service's tags: ro, rw. If jobs may run near any of these hosts, add --several-hosts.",
    );
    await expect(check("rw.ledger", writer, { ...writer, node: "sql-8" })).rejects.toThrow(/stale.*--several-hosts/);
  });

  test("counts only the hosts of usable instances with the tag, and accepts a service that it cannot read", async () => {
    const stale = { node: "sql-8", tags: ["rw"], unusable: "not-ready" as const };
    await expect(check("rw.ledger", writer, writer, reader, stale)).resolves.toBeUndefined();
    const services = () => Promise.reject(new ConsulError("permission", "health.service", "denied"));
    await expect(rejectSeveralHosts({ service: "ledger" }, { services })).resolves.toBeUndefined();
  });
});

describe("withHostChoice", () => {
  const edited = { ...fileNear("ledger"), description: "edited", tags: ["team:a", "ibrl:one-host"] };
  const bytes = Buffer.from(JSON.stringify(edited));

  test("replaces only the other choice, and keeps the bytes if there is nothing to change", () => {
    const several = withHostChoice("near-pg", bytes, true);
    expect(JSON.parse(String(several))).toEqual({ ...edited, tags: ["team:a", "ibrl:several-hosts"] });
    expect(JSON.parse(String(withHostChoice("near-pg", several, false)))).toEqual(edited);
    expect(withHostChoice("near-pg", bytes, false)).toBe(bytes);
  });

  test("refuses a policy without a service", () => {
    const dns = nearPolicy("p", { service: "db.example.com", subnets: ["a=10.0.1.0/24"] });
    expect(() => withHostChoice("p", dns, true)).toThrow("--several-hosts: p has no service as its target.");
  });
});

describe("likePolicy", () => {
  test("copies a policy under another name, and replaces only its selectors", async () => {
    const cluster = twoZones();
    const scoring = { price_weight: 1 };
    await cluster.store("base", { tags: ["team:a", "ibrl:among:meta.rack=r1"], scoring });
    const like = async (...among: string[]) =>
      JSON.parse(
        String(await likePolicy("copy", "base", parseAmong(among), storedRecordsInConsul(cluster.kv))),
      ) as object;
    expect(await like()).toMatchObject({ name: "copy", tags: ["team:a", "ibrl:among:meta.rack=r1"], scoring });
    expect(await like("node.pool=all", "node.class=gpu")).toMatchObject({
      tags: ["team:a", "ibrl:among:node.class=gpu", "ibrl:among:node.pool=all"],
    });
  });

  test.each([
    ["nomad/policies/wasm/low-price.wasm", "is a WebAssembly module"],
    ["old", 'without "version": 2'],
    ["cheapest", "no stored policy with this name"],
  ])("refuses %s", async (like, reason) => {
    const cluster = twoZones();
    await cluster.store("old", { version: undefined });
    await expect(likePolicy("copy", like, [], storedRecordsInConsul(cluster.kv))).rejects.toThrow(reason);
  });
});

describe("keepExisting", () => {
  test("refuses other subnets, but not another order", async () => {
    const cluster = twoZones();
    const near = (...subnets: string[]) => nearPolicy("p", { service: "db.example.com", subnets });
    const [a, b] = ["a=10.0.1.0/24", "b=10.0.2.0/24"];
    await cluster.store("p", JSON.parse(String(near(a, b))) as object);
    const repeat = (bytes: Uint8Array) =>
      keepExisting({ name: "p", bytes, keepsEdits: true }, storedRecordsInConsul(cluster.kv));
    await expect(repeat(near(b, a))).resolves.toBeDefined();
    await expect(repeat(near(a, "b=10.0.3.0/24"))).rejects.toThrow(/b=10\.0\.2\.0.*--force/);
  });

  test("keeps an edited policy with the same target, and refuses a stored or shipped one with another", async () => {
    const cluster = twoZones();
    await cluster.store("near-pg", { ...fileNear("a.pg"), description: "edited" });
    const existing = (name: string, near: string, among: string[] = [], keepsEdits = true) => {
      const bytes = nearPolicy(name, parseNear(near, {}), parseAmong(among));
      return keepExisting({ name, bytes, keepsEdits }, storedRecordsInConsul(cluster.kv)).then((kept) =>
        Buffer.from(kept).toString(),
      );
    };
    expect(await existing("near-new", "pg")).toContain("Near the service pg");
    expect(await existing("near-pg", "a.pg")).toContain("edited");
    await expect(existing("near-pg", "a.pg", ["node.class=gpu"])).rejects.toThrow(/among all nodes.*--force/);
    await expect(existing("near-pg", "a.pg", [], false)).rejects.toThrow("with other contents");
    await expect(existing("near-pg", "b.pg")).rejects.toThrow(/target pg\[tag=a\].*--force/);
    await expect(existing("low-latency", "pg")).rejects.toThrow("no service as its target");
  });
});

describe("awaitRanks", () => {
  /** Stores the policy, and returns the ranks that Nomad shows when the wait ends. */
  async function put(cluster: RankedCluster, status: (() => readonly object[]) | undefined, near: string) {
    await cluster.store("near-pg", fileNear(near));
    const document = await storedRecordsInConsul(cluster.kv).policy("near-pg");
    const verified = verifyStoredPolicy("near-pg", document ?? new Uint8Array());
    if (!verified.ok) throw new Error(verified.detail);
    const eligibility = async () =>
      status ? [{ name: "ibrl/v1/placement/dc1/mover", value: Buffer.from(JSON.stringify({ ranks: status() })) }] : [];
    const clock = { monoMs: () => cluster.time.monoMs(), sleep: (ms: number) => cluster.time.pass(ms) };
    await awaitRanks({ stored: { eligibility }, clock, onProgress: () => {} }, verified.signed.record);
    return cluster.ranks("near-pg");
  }

  test("reports a typo, and ends only when Nomad shows the ranks of the newest target", async () => {
    const cluster = twoZones();
    const keeper = cluster.lead("near-*");
    const status = () => keeper.status();
    await expect(put(cluster, status, "x.pg")).rejects.toThrow("Its tags: a, b.");
    expect(await put(cluster, status, "a.pg")).toBe("1133");
    expect(await put(cluster, status, "b.pg")).toBe("3311");
  });

  test("ends without the held clients, and fails only if all are held", async () => {
    const cluster = twoZones();
    const keeper = cluster.lead("near-*");
    const status = () => keeper.status();
    cluster.stuckJobs = [STUCK_SYSTEM_JOB];
    await expect(put(cluster, status, "a.pg")).rejects.toThrow(/does not steer jobs yet.*nomad job revert .* logs 4/);
    cluster.stuckJobs = [stuckServiceOn("node-2")];
    expect(await put(cluster, status, "b.pg")).toBe("3-11");
  });

  test("fails at once if no client matches --among", async () => {
    const ranks = [{ policy: "p", hash: "h", hasMatch: false, warnings: ["No match."] }];
    const value = Buffer.from(JSON.stringify({ ranks }));
    const stored = { eligibility: async () => [{ name: "ibrl/v1/placement/dc1/mover", value }] };
    const waiting = awaitRanks({ stored, clock: twoZones().time, onProgress: () => {} }, { name: "p", hash: "h" });
    await expect(waiting).rejects.toThrow("No match. To correct --among, repeat the command with --force.");
  });

  test.each([
    ["There is no placement leader", undefined],
    ["to --nomad-policies on each controller", [{ policy: "far-*" }]],
    ["at most 16", [{ policy: "near-*", problem: "at most 16" }]],
    ["has not confirmed that it uses the policy", [{ policy: "near-pg", hash: "another" }]],
  ])("gives up: %s", async (reason, status) => {
    await expect(put(twoZones(), status && (() => status), "a.pg")).rejects.toThrow(reason);
  });
});
