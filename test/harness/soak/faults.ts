/** Lists the faults of the long soak. None returns within 30 minutes, because that would continue its incident. */
import type { LocalNode } from "../../../src/dev/local-cluster.js";
import { breakOnePath, type Crossing, drop, dropAbove, PROBE_PORT, repair, roundTripLoss } from "../lab-faults.js";
import type { Host } from "../lab.js";
import type { SoakCluster } from "./cluster.js";

export interface Fault {
  title: string;
  /** The message must name this kind, and this node or these two ends of a link. */
  kind: string;
  nodes: LocalNode[];
  /** Causes the fault, and resolves with the function that repairs it. */
  begin(): Promise<() => Promise<unknown>>;
}

export function faultOfRound(lab: SoakCluster, round: number): Fault {
  const { client, visitor, members } = lab;
  const hosts = (nodes: LocalNode[]) =>
    nodes.map(({ index, address }) => ({ space: lab.space(index), address }) as Host);
  const filtered = (
    title: string,
    kind: string,
    nodes: LocalNode[],
    filter: (crossing: Crossing) => Promise<void>,
  ) => ({
    title,
    kind,
    nodes,
    async begin() {
      const peers = nodes.length > 1 ? nodes.slice(1) : members.filter((node) => node !== nodes[0]);
      await filter([hosts(nodes.slice(0, 1)), hosts(peers)]);
      return () => repair(hosts(members));
    },
  });
  const faults: Fault[] = [
    filtered("a cut link", "no-answer", [client, visitor], drop),
    filtered("10 % loss", "loss", [client], (crossing) => drop(crossing, roundTripLoss(10))),
    filtered("an MTU black hole", "large-packets", [visitor], (crossing) => dropAbove(crossing, 1_400)),
    {
      title: "a power failure",
      kind: "no-answer",
      nodes: [visitor],
      async begin() {
        await lab.powerOff(visitor);
        return () => lab.powerOn(visitor);
      },
    },
    filtered("a closed probe port", "probe-port", [lab.node(1)], (crossing) =>
      drop(crossing, `udp dport ${PROBE_PORT}`),
    ),
    filtered("one dead path of four", "some-paths", [visitor], (crossing) => breakOnePath(crossing, 4, 100)),
    filtered("8 % loss", "loss", [lab.node(2)], (crossing) => drop(crossing, roundTripLoss(8))),
    filtered("a gossip port closed for TCP", "tcp", [client], (crossing) => drop(crossing, "tcp dport 8301")),
    {
      title: "a link that is 120 ms slower",
      kind: "slow",
      nodes: [lab.node(0), client],
      async begin() {
        const delay = await lab.space(0).delay(lab.space(client.index), 120);
        return () => delay.stop();
      },
    },
  ];
  return faults[round % faults.length] as Fault;
}
