/** Measures the CPU time that the meter's nftables rules add to a packet. It needs root and nftables, and no agents. */
import { createTableCommands, dockerCommands, uplinkCommands } from "../src/features/traffic/meter/nft-rules.js";
import { testRunFolder } from "../test/harness/cluster.js";
import { type Namespace, NamespaceNetwork } from "../test/harness/netns.js";
import { median, range, runBench } from "./report.js";

const TABLE = "ibrl_bench";
const INTERNET = "203.0.113.9";
/** The kernel forwards a packet within the call that sends it, so the sender's CPU time includes all hooks. */
const SENDER = `const socket = require("dgram").createSocket("udp4"), packets = Number(process.argv[1]), payload = Buffer.alloc(64);
  socket.connect(9, "${INTERNET}", () => {
    const before = process.cpuUsage();
    for (let i = 0; i < packets; i++) socket.send(payload);
    const { user, system } = process.cpuUsage(before);
    console.log((user + system) / packets);
    socket.close();
  });`;

await runBench({ packets: 40_000, rounds: 7 }, async ({ packets, rounds }, signal) => {
  const network = await NamespaceNetwork.create(3, testRunFolder());
  try {
    const [host, container, router] = network.nodes as [Namespace, Namespace, Namespace];
    await wire(host, container, router);
    const rows = [];
    for (const [sender, at] of Object.entries({ "the host": host, "a container behind NAT": container })) {
      const send = async () => Number(await at.exec(process.execPath, "-e", SENDER, String(packets)));
      const pairs = [];
      for (let round = 0; round < rounds; round++) {
        signal.throwIfAborted();
        pairs.push({ without: await send(), metered: await withMeter(host, packets, send) });
      }
      const added = pairs.map(({ without, metered }) => metered - without);
      rows.push({
        sender,
        baselineUs: median(pairs.map(({ without }) => without)),
        addedUs: median(added),
        rangeUs: range(added, 2),
        ratio: median(pairs.map(({ without, metered }) => metered / without)),
      });
    }
    return {
      title: "CPU time of the traffic meter for a UDP packet of 64 bytes",
      method: `Medians of ${rounds} rounds of ${packets} packets. The baseline is the same round without the meter's tables.`,
      columns: [
        { key: "sender", heading: "sender" },
        { key: "baselineUs", heading: "µs without", digits: 2 },
        { key: "addedUs", heading: "µs added", digits: 2 },
        { key: "rangeUs", heading: "range" },
        { key: "ratio", heading: "× baseline", digits: 2 },
      ],
      rows,
    };
  } finally {
    await network.remove();
  }
});

/** Connects the container as Docker does. The router discards the packets. */
async function wire(host: Namespace, container: Namespace, router: Namespace): Promise<void> {
  const shell = (at: Namespace, ...lines: string[]) => at.exec("sh", "-ec", lines.join("\n"));
  await host.connect(container, "veth0");
  await shell(router, `ip route add blackhole ${INTERNET}`);
  await shell(
    host,
    "ip link add docker0 up type bridge",
    "ip link set veth0 master docker0 up",
    "ip address add 172.17.0.1/16 dev docker0",
    `ip route add ${INTERNET} via ${router.address}`,
    "echo 1 > /proc/sys/net/ipv4/ip_forward",
    "nft 'add table nat; add chain nat out { type nat hook postrouting priority 100; }; add rule nat out masquerade'",
  );
  await shell(
    container,
    "ip link set veth0 up",
    "ip address add 172.17.0.2/16 dev veth0",
    `ip route add ${INTERNET} via 172.17.0.1`,
  );
}

/** Runs `send` under the meter's rules. Throws unless they have counted its packets. */
async function withMeter(host: Namespace, packets: number, send: () => Promise<number>): Promise<number> {
  const commands = [
    ...createTableCommands(TABLE, []),
    ...uplinkCommands(TABLE, { uplinks: ["eth0"], unbilled: [] }),
    ...dockerCommands(TABLE),
  ];
  // A table with an owner would end with this nft process.
  await host.exec("nft", commands.join("; ").replaceAll("{ flags owner; }", ""));
  const cpuUs = await send();
  const counted = await host.exec("nft", "list", "set", "inet", TABLE, "uplink_out_internet");
  if (!counted.includes(`packets ${packets} `))
    throw new Error(`the meter did not count ${packets} packets: ${counted}`);
  await host.exec("nft", ["inet", "ip", "bridge"].map((family) => `delete table ${family} ${TABLE}`).join("; "));
  return cpuUs;
}
