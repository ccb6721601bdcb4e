/** Builds the list of nodes that a story leads to. Each end signs a fault at once, and no packet is simulated. */
import { FAULT_CLASSIFICATION } from "../../../src/beacon/diagnosis/kinds.js";
import type { LinkFault, NodeState } from "../../../src/beacon/records/record.js";
import type { Silence } from "../../../src/beacon/silence.js";
import type { NodeView } from "../../../src/beacon/trust/node-view.js";
import { attachSilences } from "../../../src/sidecar/view/silence-reader.js";
import { linkedView, linkReportAbout } from "../links.js";
import { NOW_MS } from "../records.js";
import { silence } from "../silenced-cluster.js";
import { isDuring, LIAR, nameOf, type Story, type StoryFault } from "./generate.js";

const PEER_DISTANCES = { small: [1, 2, 4, 5], large: [1, 14, 53, 86] };
const USUAL_US = 10_000;
const VIEW = linkedView(1, []);
const REPORT = linkReportAbout(1, { sent: 6_000, scanned: { paths: 32, packetBytes: 1_500, tcp: true } });

export const msOf = (minute: number): number => NOW_MS + minute * 60_000;
export const nodesOf = ({ at }: StoryFault): number[] =>
  typeof at === "string" ? [] : "link" in at ? at.link : at.nodes;
export const kindOf = (fault: StoryFault): string => FAULT_CLASSIFICATION[figuresOf(fault).what].kind;

export function viewsAt(story: Story, minute: number): NodeView[] {
  const views = Array.from({ length: story.nodes }, (_, node) => viewOf(story, node, minute));
  attachSilences(views, story.faults.filter(({ isSilenced }) => isSilenced).map(silenceOf), []);
  return views;
}

export function asExpired({ state: _state, beacon: _beacon, ...view }: NodeView): NodeView {
  return { ...view, trust: "expired" };
}

function viewOf(story: Story, node: number, minute: number): NodeView {
  const outage = story.faults.find((one) => isOutageOf(one, node) && isDuring(one, minute));
  const signedAt = outage === undefined ? minute : outage.from - 0.1;
  const record = stateOf(story, node, signedAt);
  const key = { ...VIEW.state!.key, hex: nameOf(node) };
  const view: NodeView = {
    ...VIEW,
    name: nameOf(node),
    state: { ...VIEW.state!, key, record },
    beacon: { ...VIEW.beacon!, key, record: { ...VIEW.beacon!.record, issuedAtMs: record.issuedAtMs } },
  };
  if (outage === undefined) return view;
  const { minutes = 0, unnoticed = 0 } = outage.agentsEarly ?? {};
  const sinceBoot = minute - (outage.until - minutes);
  const alive = outage.what === "restart" || sinceBoot >= 0;
  const fault = { what: alive ? "sidecar-down" : "node-down", sinceMs: msOf(outage.from) } as const;
  const isNoticed = sinceBoot < 0 || sinceBoot >= unnoticed;
  const last =
    minute - signedAt > 5 ? { ...asExpired(view), ...(story.smallZone && { presumedZone: record.zone }) } : view;
  return { ...last, alive, ...(isNoticed && { fault }) };
}

function stateOf(story: Story, node: number, minute: number): NodeState {
  const isLying = node === LIAR && isDuring(story.troubles.liar, minute);
  const distances = PEER_DISTANCES[story.nodes > 100 ? "large" : "small"].flatMap((one) => [one, story.nodes - one]);
  const links = distances.map((distance) => {
    const peer = (node + distance + (isLying ? minute : 0)) % story.nodes;
    const faults: LinkFault[] = isLying
      ? [{ what: "loss", lossRatio: 0.5, sinceMs: msOf(minute) }]
      : linkFaults(story, node, peer, minute);
    const active = faults.filter(({ untilMs }) => untilMs === undefined);
    const lossRatio = Math.max(0, ...active.map((one) => one.lossRatio ?? 0));
    const p50Us = Math.max(USUAL_US, ...active.map((one) => one.rttUs ?? 0));
    return Object.assign({}, REPORT, {
      peer: nameOf(peer),
      peerKey: nameOf(peer),
      startMs: msOf(minute - 5),
      endMs: msOf(minute),
      received: Math.round(REPORT.sent * (1 - lossRatio)),
      present: { lossRatio, rtt: { p50Us, p95Us: p50Us } },
      faults,
    });
  });
  const zone = story.smallZone?.includes(node) ? "zone-small" : `zone-${node % 2}`;
  const own = { node: nameOf(node), zone, issuedAtMs: msOf(minute), links };
  return Object.assign({}, VIEW.state!.record, own, isLying && liesAt(minute));
}

/** The liar signs a value that no incident can hold, and new outages each minute, also towards unknown names. */
function liesAt(minute: number): Partial<NodeState> {
  const otherFaults = Array.from({ length: 100 }, (_, i) => {
    const until = minute - 2 - (i % 2 === 0 ? i / 5 : ((i * minute) % 400) * 3);
    return {
      peer: nameOf(4 + i),
      fault: { what: "no-answer", sinceMs: msOf(until - 1.5), untilMs: msOf(until) } as const,
    };
  });
  return { otherFaults, unreachedNomadServer: { address: "", port: 4_647, failure: "blocked", sinceMs: msOf(0) } };
}

/** As in the real log, overlapping faults of one code are one entry. */
function linkFaults({ faults }: Story, node: number, peer: number, minute: number): LinkFault[] {
  const signed: LinkFault[] = [];
  for (const fault of faults
    .filter((one) => one.from <= minute && touches(one, node, peer))
    .sort((a, b) => a.from - b.from)) {
    const next = { sinceMs: msOf(fault.from), untilMs: msOf(fault.until), ...figuresOf(fault) };
    const open = signed.find(({ what, untilMs = 0 }) => what === next.what && untilMs >= next.sinceMs);
    if (open === undefined) signed.unshift(next);
    else {
      const isNextShown = fault.until > minute && (typeof fault.at !== "string" || open.untilMs! <= msOf(minute));
      Object.assign(open, isNextShown && figuresOf(fault), { untilMs: Math.max(open.untilMs!, next.untilMs) });
    }
  }
  return signed.map(({ untilMs = 0, ...fault }) => (untilMs <= msOf(minute) ? { untilMs, ...fault } : fault));
}

function touches(fault: StoryFault, node: number, peer: number): boolean {
  const { at, what } = fault;
  if (typeof at === "string") return at === "cluster" || node % 2 !== peer % 2;
  if ("link" in at) return at.link.includes(node) && at.link.includes(peer);
  if (what === "down" || what === "restart") return at.nodes.includes(peer) && !at.nodes.includes(node);
  return at.nodes.includes(peer) || at.nodes.includes(node);
}

function isOutageOf(fault: StoryFault, node: number): boolean {
  return kindOf(fault) === "no-answer" && nodesOf(fault).includes(node);
}

function figuresOf({ what, at }: StoryFault): Omit<LinkFault, "sinceMs"> {
  const isWide = typeof at === "string";
  if (what === "down" || what === "restart") return { what: "no-answer", lossRatio: 1 };
  if (what === "loss" || what === "slight-loss")
    return { what, lossRatio: what === "slight-loss" ? 0.004 : isWide ? 0.03 : 0.3 };
  return { what, usualUs: USUAL_US, rttUs: USUAL_US + (what === "slight-delay" ? 4_000 : isWide ? 20_000 : 200_000) };
}

function silenceOf(fault: StoryFault): Silence {
  const [[node], kind, untilMs] = [nodesOf(fault), kindOf(fault), msOf(1_000)];
  if (node !== undefined) return silence({ node: nameOf(node) }, kind, { untilMs });
  return silence({ cluster: true }, kind, { untilMs, mode: "accepted", upTo: kind === "loss" ? 0.05 : 40_000 });
}
