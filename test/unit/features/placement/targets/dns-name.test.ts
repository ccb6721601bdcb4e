import { createSocket } from "node:dgram";
import { once } from "node:events";
import { nearPolicy } from "../../../../../src/cli/placement/policies/derived-policy.js";
import { placeTexts } from "../../../../../src/features/placement/targets/place-text.js";
import { DnsNames, resolveInDns } from "../../../../../src/features/placement/targets/ways/dns-name.js";
import { formatSelector } from "../../../../../src/policy/file/service-selector.js";
import { cleanupsAfterEach } from "../../../../harness/cleanups.js";
import { RankedCluster } from "../../../../harness/ranked-cluster.js";

const HOST = "orders.example.com";
const SUBNETS = ["a=10.0.1.0/24", "b=10.0.2.0/24", "c=10.0.3.0/24"];
const selectorOf = (subnets: string[]) => formatSelector({ service: HOST, subnets });
const failure = (code: string) => Object.assign(new Error("query failed"), { code });

describe("DnsNames", () => {
  // Each letter is one round's zone, and a hyphen is a timeout. A capital is a zone that is marked as changing.
  test.each([
    ["a failover", "abbbbb", "aAAAbb"],
    ["a flicker", "ababbbabbbbab", "aAAAAAAAAAbBB"],
    ["a cache that serves the old address for a minute", "abbbbaaaaaaabbbb", "aAAAbBBBBBBBBBBb"],
    ["a failback", "abbbbaaaaaaaa", "aAAAbBBBBBBBa"],
    ["a second failover", "abbbbcccc", "aAAAbBBBc"],
    ["errors during a failover", "abb-bbbb", "aAA-AAAb"],
  ])("settles %s", async (_, answers, expected) => {
    let accepted = "";
    const names = new DnsNames(async () => {
      const zone = answers.charAt(accepted.length);
      if (zone === "-") throw failure("ETIMEOUT");
      return [`10.0.${"abc".indexOf(zone) + 1}.${accepted.length}`];
    });
    while (accepted.length < answers.length) {
      await names.refresh();
      const [instance] = await names.instancesOf(selectorOf(SUBNETS));
      const zone = instance?.zone ?? "-";
      accepted += instance?.isChanging ? zone.toUpperCase() : zone;
    }
    expect(accepted).toBe(expected);
  });

  test.each([
    [["a=10.0.0.0/8", "b=10.0.2.0/23"], "10.0.3.9", "b"],
    [["a=0.0.0.0/0", "b=fd00:2::/64"], "fd00:2::9", "b"],
    [["a=10.0.1.0/24", "b=::/0"], "10.0.2.9", undefined],
  ])("with the subnets %j, puts %s in the zone %s", async (subnets, address, zone) => {
    const names = new DnsNames(async (_, family) => {
      if (address.includes(":") === (family === "ipv6")) return [address];
      throw failure("ENODATA");
    });
    expect(await names.instancesOf(selectorOf(subnets))).toEqual([{ node: HOST, address, zone }]);
  });

  test("asks once for all policies of a round, and stops when none names the host", async () => {
    let queries = 0;
    const names = new DnsNames(async () => [`10.0.1.${++queries}`]);
    for (let policy = 0; policy < 3; policy++) await names.instancesOf(selectorOf(SUBNETS));
    expect(queries).toBe(1);
    for (let round = 0; round < 100; round++) await names.refresh();
    expect(queries).toBeLessThan(20);
  });
});

describe("the ranks near a DNS name", () => {
  async function rankedNearHost() {
    const cluster = new RankedCluster(["a", "a", "b", "b"].map((zone) => ({ zone, datacenter: zone })));
    const file = nearPolicy("near-rds", { service: HOST, subnets: SUBNETS });
    await cluster.store("near-rds", JSON.parse(Buffer.from(file).toString()) as object);
    const keeper = cluster.lead("near-*");
    const answer = async (dnsAnswer: string[] | string, forMs = 90_000) => {
      cluster.dnsAnswer = dnsAnswer;
      await cluster.time.pass(forMs);
      return cluster.ranks("near-rds");
    };
    expect(await answer(["10.0.1.9"])).toBe("1133");
    return { cluster, keeper, answer };
  }

  test("follow a flickering answer as one failover", async () => {
    const { cluster, keeper, answer } = await rankedNearHost();
    const writesBefore = cluster.writes;
    for (const subnet of [2, 1, 2, 1]) await answer([`10.0.${subnet}.9`], 20_000);
    expect(await answer(["10.0.2.9"], 60_000)).toBe("3311");
    expect(cluster.writes - writesBefore).toBe(4);
    expect(keeper.targetOf("near-rds")?.isFollowedQuickly).toBe(true);
    expect(placeTexts(keeper.status()[0]?.targets)).toEqual([`${HOST} is at 10.0.2.9, in b by its subnet.`]);
  });

  test.each([
    ["ENOTFOUND", `Cannot resolve ${HOST}: the name does not exist (ENOTFOUND).`],
    ["ECANCELLED", "does not answer (ETIMEOUT)"],
    [["10.0.2.9", "10.9.9.9"], "10.9.9.9, which is in none of the policy's subnets"],
    [["10.0.3.9"], "in c, but no client there has a running sidecar. The cluster's zones: a, b."],
  ])("stay as they are for the answer %j", async (bad, problem) => {
    const { keeper, answer } = await rankedNearHost();
    const before = keeper.targetOf("near-rds");
    expect(await answer(bad)).toBe("1133");
    expect(keeper.status()[0]?.problem).toContain(problem);
    await answer(["10.0.1.77"]);
    expect(keeper.targetOf("near-rds")).toEqual({ ...before, targets: expect.any(Array) });
  });

  test("warn of a zone without clients before a failover, and of a proxy", async () => {
    const { keeper, answer } = await rankedNearHost();
    expect(keeper.status()[0]?.warnings).toEqual([expect.stringContaining("No client is in c")]);
    await answer(["10.0.1.9", "10.0.2.9"]);
    expect(keeper.status()[0]?.warnings[0]).toContain("several zones (a, b)");
  });
});

describe("resolveInDns", () => {
  const cleanups = cleanupsAfterEach();
  const RCODES = { address: 0, empty: 0, failure: 2, nxdomain: 3, refusal: 5 };
  /** An A record for the name of the question, with the address 10.0.2.7. */
  const RECORD = Buffer.from("c00c00010001000000050004" + "0a000207", "hex");

  async function nameserver(reply: keyof typeof RCODES | "silence"): Promise<string> {
    const socket = createSocket("udp4", (query, { port, address }) => {
      if (reply === "silence") return;
      const records = reply === "address" ? [RECORD] : [];
      const header = Buffer.from([...query.subarray(0, 2), 0x81, 0x80 | RCODES[reply], 0, 1, 0, records.length]);
      const question = query.subarray(12, query.indexOf(0, 12) + 5);
      socket.send([header, Buffer.alloc(4), question, ...records], port, address);
    });
    cleanups.push(() => socket.close());
    await once(socket.bind(0, "127.0.0.1"), "listening");
    return `127.0.0.1:${socket.address().port}`;
  }

  test.each([
    [["refusal", "address"], "10.0.2.7"],
    [["failure", "refusal", "address"], "10.0.2.7"],
    [["silence", "failure", "address"], "10.0.2.7"],
    [["nxdomain", "address"], "ENOTFOUND"],
    [["empty", "address"], "10.0.2.7"],
    [["empty", "empty"], "ENODATA"],
    [["failure", "refusal"], "EREFUSED"],
  ] as const)("with nameservers that give %j, the result is %s", async (replies, result) => {
    const resolving = resolveInDns(HOST, "ipv4", await Promise.all(replies.map(nameserver)));
    expect(await resolving.then(String, ({ code }: { code: string }) => code)).toBe(result);
  });
});
