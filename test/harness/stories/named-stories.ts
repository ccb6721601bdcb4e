/** Lists the stories in which a diagnosis goes wrong most easily, each with the bad findings that it must end with. */
import type { FaultKindName } from "./fault-kinds.js";
import type { Fault, Place, Story } from "./story.js";

export interface NamedStory extends Story {
  name: string;
  /** Once the story has settled, these are its only bad findings, as `findingKey` writes them. */
  bad: readonly string[];
}

const host = (number: number): Place => ({ scope: "host", hosts: [number] });
const fault = (place: Place, kind: FaultKindName, size: number, startS = 60): Fault => ({ place, kind, size, startS });
const EIGHT_NODES = { seed: 1, size: 8, pastHours: 6, isUnrepaired: true } as const;

export const NAMED_STORIES: readonly NamedStory[] = [
  {
    name: "a slow node stays the culprit through a rolling restart",
    ...EIGHT_NODES,
    faults: [fault(host(3), "delay", 30)],
    restart: { downS: 5, isCrash: false },
    bad: ["bad slow host host-3"],
  },
  {
    name: "a blocked gossip port stays the cause after the peers have restarted",
    ...EIGHT_NODES,
    size: 4,
    faults: [fault(host(3), "gossip-port", 1)],
    restart: { downS: 5, isCrash: false },
    bad: ["bad consul-port host host-3"],
  },
  {
    name: "two bad nodes do not make a degraded one bad",
    ...EIGHT_NODES,
    faults: [fault(host(3), "delay", 3.7), fault(host(5), "delay", 30, 130), fault(host(6), "delay", 30, 130)],
    bad: ["bad slow host host-5", "bad slow host host-6"],
  },
  {
    name: "a very slow node stands out from a slightly slow network",
    ...EIGHT_NODES,
    size: 5,
    faults: [fault({ scope: "cluster" }, "delay", 3.7), fault(host(5), "delay", 200, 130)],
    bad: ["bad slow host host-5"],
  },
  {
    name: "a node that loses 40 % stands out from a network that loses 1.2 %",
    ...EIGHT_NODES,
    size: 4,
    faults: [fault({ scope: "cluster" }, "loss", 0.012), fault(host(4), "loss", 0.4, 180)],
    bad: ["bad loss cluster", "bad loss host host-4"],
  },
  {
    name: "a lossy node does not make a slight loss between two zones bad",
    ...EIGHT_NODES,
    groups: { label: "zone", count: 2 },
    faults: [fault({ scope: "boundary" }, "loss", 0.004), fault(host(1), "loss", 0.15, 120)],
    bad: ["bad loss host host-1"],
  },
  {
    name: "single blips of five nodes are not flapping",
    ...EIGHT_NODES,
    faults: [],
    events: [1, 2, 3, 4, 5].map((number) => ({ what: "blip", host: number, atS: 60 * number })),
    bad: [],
  },
  {
    name: "the hearsay of a dead link's one end does not make the other end bad",
    ...EIGHT_NODES,
    size: 4,
    faults: [fault({ scope: "link", hosts: [1, 3] }, "silence", 1)],
    liar: { host: 1, startS: 90, lies: [] },
    bad: ["bad no-answer link host-1 host-3"],
  },
  {
    name: "the nodes of a rack do not blame themselves for its uplink",
    ...EIGHT_NODES,
    size: 24,
    groups: { label: "rack", count: 6 },
    faults: [fault({ scope: "boundary" }, "loss", 0.15)],
    bad: ["bad loss boundary"],
  },
  {
    name: "a node that starts with a slow clock is not behind a firewall",
    seed: 1,
    size: 4,
    isUnrepaired: true,
    faults: [fault(host(2), "clock", -140, 0)],
    bad: ["bad not-publishing host host-2"],
  },
  {
    name: "none of five clients that reach only three servers is blamed",
    ...EIGHT_NODES,
    faults: [fault({ scope: "clients", servers: 3 }, "silence", 1)],
    bad: ["bad no-answer cluster"],
  },
];
