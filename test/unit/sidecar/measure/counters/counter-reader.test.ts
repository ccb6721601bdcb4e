import {
  findDevices,
  readCounters,
  readPortModes,
} from "../../../../../src/sidecar/measure/counters/counter-reader.js";
import { kernelWith, OWN_ADDRESS } from "../../../../harness/kernel-files.js";

const ETH0 = { name: "eth0", ports: ["eth0"] };
const UDP_HEADER =
  "   sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode ref pointer drops";
const socket = (local: string, remote: string, drops: number): string =>
  ` 1021: ${local} ${remote} 07 00000000:00000000 00:00000000 00000000   100        0 31337 2 0000000000000000 ${drops}       `;
const NEIGHBOURS =
  "entries  allocs   destroys hash_grows lookups  hits     res_failed rcv_probes_mcast rcv_probes_ucast periodic_gc_runs forced_gc_runs unresolved_discards table_fulls\n0000007b 000005a4 00000467 00000001   00005613 00002cc8 00000393   00000000         00000000         000003fe         00000000       00000000            0000001a";
const conntrackRow = (drop: string): string =>
  `00010000  00000001 00000000 00000000 00000009 00000000 00000000 00000000 00000000 00000005 ${drop} 00000002 00000000  00000000 00000000 00000000 00000007`;
const conntrackSize = (count: number, max: number) => ({
  "/proc/sys/net/netfilter/nf_conntrack_count": count,
  "/proc/sys/net/netfilter/nf_conntrack_max": max,
});

describe("readCounters", () => {
  test.each<[string, Record<string, string | number>, number, string?]>([
    ["carrier", { "eth0/carrier_down_count": 5 }, 5, "eth0"],
    ["crc", { "eth0/statistics/rx_crc_errors": 4100 }, 4100, "eth0"],
    ["ring", { "eth0/statistics/rx_missed_errors": 70, "eth0/statistics/rx_fifo_errors": 70 }, 70, "eth0"],
    ["bond-member", { "eth0/bonding_slave/mii_status": "down" }, 1, "eth0"],
    ["bond-member", { "eth0/bonding_slave/mii_status": "up" }, 0, "eth0"],
    [
      "allowance",
      {
        "eth0/device/uevent": "DRIVER=ena\nPCI_CLASS=20000",
        "ethtool eth0":
          "NIC statistics:\n     bw_in_allowance_exceeded: 30\n     pps_allowance_exceeded: 4\n     linklocal_allowance_exceeded: 9\n     conntrack_allowance_available: 136812",
      },
      34,
      "eth0",
    ],
    [
      "send-queue",
      {
        "/proc/net/snmp":
          "Udp: InDatagrams NoPorts InErrors OutDatagrams RcvbufErrors SndbufErrors\nUdp: 11 9 3 14 3 247\nUdpLite: InDatagrams NoPorts InErrors OutDatagrams RcvbufErrors SndbufErrors\nUdpLite: 0 0 0 0 0 8",
        "/proc/net/snmp6": "Udp6RcvbufErrors                \t1\nUdp6SndbufErrors                \t3",
      },
      250,
      "eth0",
    ],
    [
      "softnet",
      { "/proc/net/softnet_stat": "008fe62b 000000ff 0000000a 00000000\n00992d02 00000001 0000000c 00000000" },
      256,
    ],
    [
      "gossip-socket",
      {
        "/proc/net/udp": [
          UDP_HEADER,
          socket("0300000A:206D", "00000000:0000", 191),
          socket("0300000A:9C40", "0100000A:206D", 6),
        ].join("\n"),
      },
      191,
    ],
    [
      "conntrack",
      {
        "/proc/net/stat/nf_conntrack": [
          "entries  clashres found new invalid ignore delete chainlength insert insert_failed drop early_drop icmp_error  expect_new expect_create expect_delete search_restart",
          conntrackRow("00000010"),
          conntrackRow("00000020"),
        ].join("\n"),
      },
      42,
    ],
    ["conntrack", { "/proc/net/stat/nf_conntrack": "insert_failed drop early_drop\n00000017 00000017 00000000" }, 0],
    ["conntrack-full", conntrackSize(4_090, 4_096), 1],
    ["conntrack-full", conntrackSize(3_000, 4_096), 0],
    ["neighbours", { "/proc/net/stat/arp_cache": NEIGHBOURS, "/proc/net/stat/ndisc_cache": NEIGHBOURS }, 52],
  ])("reads %s, and leaves out the absent counters", async (counter, files, value, device = undefined) => {
    expect(await readCounters(ETH0, 8301, kernelWith(files))).toEqual([{ counter, device, value }]);
  });

  test("leaves out files that have no number, and runs ethtool only for a cloud's driver", async () => {
    const files = {
      "eth0/carrier_down_count": "many",
      "/proc/net/softnet_stat": "x y",
      "eth0/device/uevent": "DRIVER=igb",
      "ethtool eth0": "pps_allowance_exceeded: 4",
    };
    expect(await readCounters(ETH0, 8301, kernelWith(files))).toEqual([]);
  });
});

describe("findDevices", () => {
  test("follows a bridge and a bond to their ports, and leaves out a container's", async () => {
    const paths = [
      "br0/lower_bond0",
      "br0/lower_veth1",
      "bond0/lower_eth0",
      "bond0/lower_eth1",
      "eth0/device",
      "eth1/device",
    ];
    const kernel = kernelWith(Object.fromEntries(paths.map((path) => [path, ""])), "br0:1");
    expect(await findDevices(OWN_ADDRESS, kernel)).toEqual({ name: "br0", ports: ["eth0", "eth1"] });
  });

  test("finds nothing for loopback, and no port in the /sys of another namespace", async () => {
    const kernel = kernelWith({ "eth0/address": "02:00:00:00:00:01" });
    expect(await findDevices("127.0.0.1", kernel)).toBeUndefined();
    expect(await findDevices(OWN_ADDRESS, kernel)).toEqual({ name: "eth0", ports: [] });
  });
});

describe("readPortModes", () => {
  test.each([
    [100, "half", [{ device: "eth0", mbit: 100, isHalfDuplex: true }]],
    [100_000, "full", [{ device: "eth0", mbit: 100_000 }]],
    [-1, "half", []],
    [4_294_967_295, "unknown", []],
  ])("reads the speed %s with %s duplex", async (speed, duplex, modes) => {
    expect(await readPortModes(ETH0, kernelWith({ "eth0/speed": speed, "eth0/duplex": duplex }))).toEqual(modes);
  });
});
