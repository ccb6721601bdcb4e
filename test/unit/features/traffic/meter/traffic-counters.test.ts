/** Checks which counters go into the kernel, how nft's listing is parsed, and that the totals only grow. */
import * as fc from "fast-check";
import { TrafficAccounts } from "../../../../../src/features/traffic/meter/accounts.js";
import {
  peerAddresses,
  type Counter,
  counterId,
  planCounterGroups,
} from "../../../../../src/features/traffic/meter/counters.js";
import { EndCounters } from "../../../../../src/features/traffic/meter/end-counters.js";
import { parseCounters } from "../../../../../src/features/traffic/meter/nft-table.js";

const allocation = (id: string, port: number, ownAddress?: string) => ({
  id,
  job: "web",
  namespace: "default",
  endpoints: [{ address: "10.0.0.1", port }],
  ...(ownAddress === undefined ? {} : { ownAddress }),
});
const peer = (n: number, workloads?: { id: string; endpoints: { address: string; port: number }[] }[]) => ({
  key: String(n).repeat(64),
  node: `node-${String(n)}`,
  address: `10.0.0.${String(n)}`,
  ...(workloads === undefined ? {} : { workloads }),
});
const ids = (counted: ReturnType<typeof planCounterGroups>) =>
  counted.flatMap(({ counters }) => counters.map(counterId));

describe("planCounterGroups", () => {
  test("counts a host port and the workloads of linked peers", () => {
    const counted = planCounterGroups({
      address: "10.0.0.1",
      allocations: [allocation("a", 8080)],
      peers: [peer(2, [{ id: "b", endpoints: [{ address: "10.0.0.2", port: 9090 }] }]), peer(3)],
    });
    expect(ids(counted)).toEqual([
      "served in 10.0.0.1 8080 ",
      "served out 10.0.0.1 8080 ",
      "far in 10.0.0.2 9090 10.0.0.1",
      "far out 10.0.0.2 9090 10.0.0.1",
    ]);
  });

  test("counts a bridge-mode allocation by its own address", () => {
    expect(
      ids(
        planCounterGroups({
          address: "10.0.0.1",
          allocations: [allocation("a", 8080, "172.26.64.5")],
          peers: [peer(2)],
        }),
      ),
    ).toEqual(["own in 172.26.64.5  ", "own out 172.26.64.5  "]);
  });

  test("writes IPv6 addresses in canonical form and never pairs them with IPv4", () => {
    const counted = planCounterGroups({
      address: "2001:DB8:0:0::1",
      allocations: [{ ...allocation("a", 1), endpoints: [{ address: "2001:db8:0::1", port: 80 }] }],
      peers: [{ ...peer(2), address: "2001:db8::2" }, peer(3)],
    });
    expect(ids(counted)).toEqual(["served in 2001:db8::1 80 ", "served out 2001:db8::1 80 "]);
  });

  const endpoint = (address: string, port = 5432) => [{ id: "b", endpoints: [{ address, port }] }];
  const peerWorkloadCounters = (peers: Parameters<typeof planCounterGroups>[0]["peers"]) =>
    planCounterGroups({ address: "10.0.0.1", allocations: [], peers }).flatMap(({ of, counters }) =>
      "far" in of ? counters.map(({ address }) => `${of.far.node} ${address}`) : [],
    );

  test.each([
    ["another node's", "10.0.0.3"],
    ["this node's", "10.0.0.1"],
    ["a host's on the internet", "192.0.2.7"],
    ["another node's in IPv6's spelling", "::ffff:10.0.0.3"],
  ])("ignores a workload that a peer signs at an address that is not its own: %s", (_, address) => {
    expect(peerWorkloadCounters([peer(2, endpoint(address)), peer(3, endpoint("10.0.0.3"))])).toEqual([
      "node-3 10.0.0.3",
      "node-3 10.0.0.3",
    ]);
  });

  test("counts a peer's workload at its second address, unless another peer claims that address too", () => {
    const second = { ...peer(2, endpoint("198.51.100.2")), otherAddress: "198.51.100.2" };
    expect(peerWorkloadCounters([second, peer(3)])).toEqual(["node-2 198.51.100.2", "node-2 198.51.100.2"]);
    expect(
      peerWorkloadCounters([second, { ...peer(3, endpoint("198.51.100.2")), otherAddress: "198.51.100.2" }]),
    ).toEqual([]);
  });
});

describe("peerAddresses", () => {
  test.each([
    ["prefers Consul's address to the self-reported one", "192.0.2.7", "10.0.0.2", undefined, { address: "10.0.0.2" }],
    [
      "uses the self-reported address while Consul's is unknown",
      "10.0.0.2",
      undefined,
      undefined,
      { address: "10.0.0.2" },
    ],
    [
      "accepts a self-reported address at which the peer replies",
      "198.51.100.2",
      "10.0.0.2",
      { answeredAtMs: 5 },
      { address: "198.51.100.2", otherAddress: "10.0.0.2" },
    ],
    [
      "drops a self-reported address at which the peer has stopped replying",
      "198.51.100.2",
      "10.0.0.2",
      { answeredAtMs: 5, silentSinceMs: 6 },
      { address: "10.0.0.2" },
    ],
  ])("%s", (_, address, inConsul, reach, expected) => {
    expect(peerAddresses({ address, probe: { address, port: 1, publicKey: "" } }, inConsul, reach)).toEqual(expected);
  });
});

describe("planCounterGroups with invalid or excessive input", () => {
  test("lets no invalid address or port into an nft command, whoever signed it", async () => {
    const hostile = [
      "10.0.0.1 }; delete table inet x; add element inet x y { 10.0.0.1",
      "fe80::1%eth0",
      "",
      "localhost",
      "10.0.0.256",
      "10.0.0.1\n",
    ];
    await fc.assert(
      fc.property(fc.constantFrom(...hostile), fc.constantFrom(0, -1, 65_536, 1.5, Number.NaN, 80), (address, port) => {
        const all = planCounterGroups({
          address: "10.0.0.1",
          allocations: [{ ...allocation("a", 80), endpoints: [{ address, port }], ownAddress: address }],
          peers: [
            {
              ...peer(2, [
                {
                  id: "b",
                  endpoints: [
                    { address, port },
                    { address: "10.0.0.2", port },
                  ],
                },
              ]),
              address: "10.0.0.2",
            },
            { ...peer(3), address },
          ],
        });
        for (const { address: at, other = "10.0.0.1", port: on = 80 } of all.flatMap(({ counters }) => counters)) {
          expect([at, other]).toEqual([expect.stringMatching(/^[0-9a-f.:]+$/), expect.stringMatching(/^[0-9a-f.:]+$/)]);
          expect(Number.isInteger(on) && on > 0 && on < 65_536).toBe(true);
        }
      }),
    );
  });

  test("installs no counter for a pair of workload and node", () => {
    const peers = Array.from({ length: 200 }, (_, i) => ({
      ...peer(2),
      key: String(i),
      address: `10.1.0.${String(i + 1)}`,
    }));
    const counted = planCounterGroups({
      address: "10.0.0.1",
      allocations: Array.from({ length: 100 }, (_, i) => allocation(String(i), 1_000 + i)),
      peers,
    });
    expect(new Set(counted.flatMap(({ counters }) => counters.map(({ kind }) => kind)))).toEqual(new Set(["served"]));
  });

  test("limits a peer that signs too many ports to its share, without displacing other peers", () => {
    const signed = (n: number, workloads: number, ports: number) =>
      peer(
        n,
        Array.from({ length: workloads }, (_, i) => ({
          id: `${String(n)}-${String(i)}`,
          endpoints: Array.from({ length: ports }, (__, p) => ({
            address: `10.0.0.${String(n)}`,
            port: 1 + i * ports + p,
          })),
        })),
      );
    const counted = planCounterGroups({
      address: "10.0.0.1",
      allocations: [allocation("a", 8080)],
      peers: [signed(2, 1_000, 64), signed(3, 100, 2), signed(4, 129, 64)],
    });
    const of = (key: string) => counted.filter(({ of: what }) => "far" in what && what.far.key.startsWith(key));
    expect(of("3")).toHaveLength(100);
    for (const greedy of ["2", "4"]) expect(of(greedy).length).toBeGreaterThan(60);
    expect(counted.flatMap(({ counters }) => counters).filter(({ kind }) => kind === "far").length).toBeLessThanOrEqual(
      16_384,
    );
    expect(counted.filter(({ of: what }) => "allocation" in what)).toHaveLength(1);
  });
});

describe("parseCounters", () => {
  test("reads the IPv4 and IPv6 counters and ignores the rest of the table", () => {
    const listed = `table inet ibrl_x { # progname nft
\tflags owner

\tset served_in {
\t\ttype ipv4_addr . inet_service
\t\tcounter
\t\telements = { 10.0.0.1 . 8080 counter packets 3 bytes 180,
\t\t\t     10.0.0.1 . 8081 counter packets 0 bytes 0 }
\t}

\tset own_out6 {
\t\ttype ipv6_addr
\t\tcounter
\t\telements = { 2001:db8::1 counter packets 1 bytes 72 }
\t}

\tset served_out_pairs {
\t\ttype ipv4_addr . inet_service . ipv4_addr
\t\tcounter
\t\telements = { 10.0.0.1 . 8080 . 10.0.0.2 counter packets 9007 bytes 9007199254740991 }
\t}

\tset own_in6_pairs {
\t\telements = { fd00::1 . fd00::2 counter packets 1 bytes 5 }
\t}

\tset served_in_internet {
\t\telements = { 10.0.0.1 . 8080 counter packets 1 bytes 6 }
\t}

\tchain before {
\t\ttype filter hook prerouting priority -350; policy accept;
\t}
}`;
    expect([...parseCounters(listed)]).toEqual([
      ["served in 10.0.0.1 8080 ", 180],
      ["served in 10.0.0.1 8081 ", 0],
      ["own out 2001:db8::1  ", 72],
      ["served out 10.0.0.1 8080 10.0.0.2", Number.MAX_SAFE_INTEGER],
      ["own in fd00::1  fd00::2", 5],
      ["served in 10.0.0.1 8080 internet", 6],
    ]);
  });
});

const [counted] = planCounterGroups({ address: "10.0.0.1", allocations: [allocation("a", 8080)], peers: [] });
const [inward, outward] = (counted?.counters ?? []) as [Counter, Counter];
const counts = (bytesIn: number, bytesOut: number) =>
  new Map([
    [counterId(inward), bytesIn],
    [counterId(outward), bytesOut],
  ]);

describe("TrafficAccounts", () => {
  test("continues after the counters restart, and meters time from a counter's first read", () => {
    const accounts = new TrafficAccounts();
    accounts.track([counted!]);
    expect(accounts.update(new Map(), 1_000)).toEqual([]);
    expect(accounts.update(counts(10, 20), 2_000)).toMatchObject([{ bytesIn: 10, bytesOut: 20, meteredMs: 0 }]);
    accounts.update(counts(15, 20), 3_000);
    accounts.reset();
    expect(accounts.update(counts(1, 2), 9_000)).toMatchObject([{ bytesIn: 1, bytesOut: 2, meteredMs: 0 }]);
    expect(accounts.update(counts(2, 2), 10_000)).toMatchObject([{ bytesIn: 1, bytesOut: 0, meteredMs: 1_000 }]);
  });

  test("never gives a negative delta, whatever the kernel's counters do", async () => {
    await fc.assert(
      fc.property(fc.array(fc.tuple(fc.nat(1e6), fc.nat(1e6), fc.boolean()), { maxLength: 40 }), (reads) => {
        const accounts = new TrafficAccounts();
        accounts.track([counted!]);
        for (const [at, [bytesIn, bytesOut, lost]] of reads.entries()) {
          if (lost) accounts.reset();
          for (const added of accounts.update(counts(bytesIn, bytesOut), at * 100))
            expect(Math.min(added.bytesIn, added.bytesOut, added.meteredMs)).toBeGreaterThanOrEqual(0);
        }
      }),
    );
  });
});

describe("EndCounters", () => {
  const read = (bytes: readonly number[]) =>
    new Map(bytes.map((n, i) => [counterId({ ...outward, other: `fd00::${i}` }), n]));
  const wanted = new Map([[counterId(outward), outward]]);

  test("gives each end's bytes since the last read, also after its counter has restarted", () => {
    const ends = new EndCounters();
    ends.update(read([10, 10, 10]));
    ends.update(read([15, 10, 3]));
    expect([...ends.split([inward, outward]).entries()]).toEqual([
      ["fd00::0", { bytesIn: 0, bytesOut: 5 }],
      ["fd00::2", { bytesIn: 0, bytesOut: 3 }],
    ]);
  });

  test.each([
    ["keeps a few idle counters", 10, wanted, 0],
    ["gives up the idle counters of crowded sets", 9_000, wanted, 9_000],
    ["gives up all counters of an ended allocation", 10, new Map<string, Counter>(), 11],
  ])("%s", (_, idle, installed, obsolete) => {
    const ends = new EndCounters();
    for (const busy of [1, 2]) ends.update(read([busy, ...Array<number>(idle).fill(1)]));
    expect(ends.takeObsolete(installed, 0)).toHaveLength(obsolete);
  });
});
