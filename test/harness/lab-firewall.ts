/**
 * Puts the rate limits of common firewalls on the input of a host of lab.ts, and reads how much the host has received.
 * The kernel counts the packets of each second, so nothing has to poll.
 */
import type { Host } from "./lab.js";

export interface FirewallCounts {
  /** The packets that each of the three rules has dropped. */
  dropped: { udpRate: number; flowRate: number; ban: number };
  /** The most UDP packets in one second. */
  peakPacketsPerS: number;
  /** The most packets that began a flow in one second, from one source and from all together. */
  peakFlowsPerS: { ofOneSource: number; ofAll: number };
  /** The smallest bursts with which the limits on UDP and on new flows would have dropped nothing. */
  neededBurst: { packets: number | undefined; flows: number | undefined };
}

const UDP_BURSTS = [4, 6, 8, 10, 12, 14, 16, 18, 20, 25, 30, 40, 60];
const FLOW_BURSTS = [1, 2, 3, 4, 5, 10, 20, 40];
const UDP = "iif eth0 meta l4proto udp";
const NEW_FLOW = "iif eth0 ct state new";
const overUdpRate = (burst: number): string => `${UDP} limit rate over 100/second burst ${String(burst)} packets`;
const overFlowRate = (set: string, perS: number, burst: number): string =>
  `${NEW_FLOW} update @${set} { ip saddr limit rate over ${String(perS)}/second burst ${String(burst)} packets }`;
const sourceSet = (name: string, timeout: string): string =>
  `set ${name} { type ipv4_addr; flags dynamic,timeout; timeout ${timeout}; }`;

/** The ban copies the flood protection in MikroTik's manual. */
const RULES = [
  "table inet firewall {",
  ...["udpRate", "flowRate", "ban"].map((name) => `counter ${name} {}`),
  sourceSet("flows", "60s"),
  sourceSet("flood", "10s"),
  sourceSet("banned", "10m"),
  "chain in { type filter hook input priority 0;",
  "ip saddr @banned counter name ban drop",
  `${overFlowRate("flood", 32, 32)} add @banned { ip saddr } counter name ban drop`,
  `${overFlowRate("flows", 10, 5)} counter name flowRate drop`,
  `${overUdpRate(20)} counter name udpRate drop`,
  "}",
  "}",
].join("\n");

/** These rules only count. They come first, so that they also see the packets that a fault or a limit drops. */
const METERS = [
  "table inet meters {",
  "set packets { typeof meta hour; flags dynamic; size 65535; }",
  "set flows { typeof meta hour; flags dynamic; size 65535; }",
  "set sourceFlows { typeof ip saddr . meta hour; flags dynamic; size 65535; }",
  ...UDP_BURSTS.map((burst) => `counter packets${String(burst)} {}`),
  ...FLOW_BURSTS.flatMap((burst) => [`counter flows${String(burst)} {}`, sourceSet(`burst${String(burst)}`, "60s")]),
  "chain in { type filter hook input priority -20;",
  `${UDP} add @packets { meta hour counter }`,
  `${NEW_FLOW} meta nfproto ipv4 add @flows { meta hour counter } add @sourceFlows { ip saddr . meta hour counter }`,
  ...UDP_BURSTS.map((burst) => `${overUdpRate(burst)} counter name packets${String(burst)}`),
  ...FLOW_BURSTS.map(
    (burst) => `${overFlowRate(`burst${String(burst)}`, 10, burst)} counter name flows${String(burst)}`,
  ),
  "}",
  "}",
].join("\n");

/**
 * Limits UDP to 100 packets per second with a burst of 20, and each source to 10 new flows per second with a burst of
 * 5. A source with more than 32 new flows per second is banned for ten minutes.
 */
export async function limitRates(host: Host): Promise<void> {
  await host.space.exec("nft", `${RULES}\n${METERS}`);
}

interface NftListing {
  nftables: {
    counter?: { name: string; packets: number };
    set?: { table: string; name: string; elem?: { elem: { counter: { packets: number } } }[] };
  }[];
}

/** Returns the counts since `limitRates` or the previous call. */
export async function takeFirewallCounts({ space }: Host): Promise<FirewallCounts> {
  const { nftables } = JSON.parse(await space.exec("nft", "--json", "list ruleset inet")) as NftListing;
  await space.exec("nft", "reset counters table inet firewall; reset counters table inet meters");
  await space.exec(
    "nft",
    ["packets", "flows", "sourceFlows"].map((name) => `flush set inet meters ${name}`).join("; "),
  );
  const count = (name: string): number =>
    nftables.find(({ counter }) => counter?.name === name)?.counter?.packets ?? NaN;
  const peak = (name: string): number => {
    const seconds = nftables.find(({ set }) => set?.table === "meters" && set.name === name)?.set?.elem ?? [];
    return Math.max(0, ...seconds.map(({ elem }) => elem.counter.packets));
  };
  return {
    dropped: { udpRate: count("udpRate"), flowRate: count("flowRate"), ban: count("ban") },
    peakPacketsPerS: peak("packets"),
    peakFlowsPerS: { ofOneSource: peak("sourceFlows"), ofAll: peak("flows") },
    neededBurst: {
      packets: UDP_BURSTS.find((burst) => count(`packets${String(burst)}`) === 0),
      flows: FLOW_BURSTS.find((burst) => count(`flows${String(burst)}`) === 0),
    },
  };
}
