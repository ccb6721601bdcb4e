/** States what must hold in every story, whatever its faults are. Each property judges the looks of one story. */
import { diagnoseCluster } from "../../../src/beacon/diagnosis/diagnosis.js";
import type { Finding } from "../../../src/beacon/diagnosis/findings.js";
import type { NodeView } from "../../../src/beacon/trust/node-view.js";
import { hostName } from "../simulated-network.js";
import { FAULT_KINDS, isBadSize } from "./fault-kinds.js";
import { isClear, type Look, type Phase, sizeIn } from "./play.js";
import { type Fault, faultyHostOf, isWide, type Place, placeText, type Story } from "./story.js";

export interface Violation {
  look: Look;
  reason: string;
}

/** Returns the violations, earliest first, or undefined if the story has nothing to which the property applies. */
type Property = (story: Story, looks: readonly Look[]) => Violation[] | undefined;

/** A node is far worse than the rest if it has this many times their loss or delay. */
const FAR_WORSE_FACTOR = 10;
const LEVELS = ["good", "degraded", "bad"] as const;

/** Called at every look. A node is healthy until a fault of its own begins, or until it lies. */
const noHealthyNodeIsBad: Property = ({ faults, liar }, looks) =>
  looks.flatMap((look) => {
    const faulty = [
      ...faults.map((fault) => (fault.startS <= look.atS ? faultyHostOf(fault) : undefined)),
      liar !== undefined && liar.startS <= look.atS ? liar.host : undefined,
    ].flatMap((host) => (host === undefined ? [] : [hostName(host)]));
    const blames = [
      ...look.verdict.findings.map((finding) => ({ finding, by: "the verdict" })),
      ...look.checks.flatMap(({ node, state, findings }) =>
        state === "bad" ? findings.map((finding) => ({ finding, by: `the check of ${node}` })) : [],
      ),
    ];
    return blames
      .filter(
        ({ finding: { scope, level, nodes } }) =>
          scope === "host" && level === "bad" && !faulty.includes(nodes[0] ?? ""),
      )
      .map(({ finding, by }) => ({ look, reason: `${by} has ${findingKey(finding)}` }));
  });

const farWorseNodeIsNamed: Property = ({ faults, backgroundLossRatio = 0 }, looks) => {
  const expected = looks
    .filter(({ isSettled, phase }) => isSettled && phase !== "repair")
    .flatMap((look) =>
      faults
        .filter((fault) => isFarWorse(fault, faults.find(isWide), backgroundLossRatio, look.phase))
        .map(({ place }) => ({ look, place })),
    );
  if (expected.length === 0) return undefined;
  return expected
    .filter(({ look, place }) => levelAt(look, place) < LEVELS.indexOf("bad"))
    .map(({ look, place }) => ({ look, reason: `no bad finding names ${placeText(place)}` }));
};

const worseFaultIsNoMilder: Property = ({ faults }, looks) => {
  const { place } = faults.find(({ worseSize }) => worseSize !== undefined) ?? {};
  if (place === undefined) return undefined;
  const before = Math.min(...settledIn("faults", looks).map((look) => levelAt(look, place)));
  const after = settledIn("worse", looks).filter(
    (look) => place.scope !== "link" || isProbed(look, place.hosts.map(hostName)),
  );
  if (before === 0 || after.length === 0) return undefined;
  return after
    .filter((look) => levelAt(look, place) < before)
    .map((look) => ({
      look,
      reason: `${placeText(place)} was ${LEVELS[before]}, and is ${LEVELS[levelAt(look, place)]}`,
    }));
};

/**
 * A finding that was steady on one side of the restart must appear on the other. Links that are not probed on both
 * sides are left out, and so are the findings about a node whose only fault is that it lies.
 */
const restartChangesNoFinding: Property = ({ faults, liar }, looks) => {
  const after = settledIn("restart", looks);
  const before = settledIn(looks.some(({ phase }) => phase === "worse") ? "worse" : "faults", looks);
  const [look] = after;
  if (look === undefined) return undefined;
  const onlyLies = liar && !faults.some((fault) => faultyHostOf(fault) === liar.host) ? hostName(liar.host) : "";
  const isComparable = ({ scope, nodes }: Finding): boolean =>
    (scope !== "link" || [...before, ...after].every((each) => isProbed(each, nodes))) &&
    !((scope === "host" || scope === "link") && nodes.includes(onlyLies));
  const keysOf = ({ verdict }: Look): string[] => verdict.findings.filter(isComparable).map(findingKey);
  const onlyIn = (side: readonly Look[], other: readonly Look[]): string[] => {
    const [[first = [], ...rest], seen] = [side.map(keysOf), other.flatMap(keysOf)];
    return first.filter((key) => rest.every((keys) => keys.includes(key)) && !seen.includes(key));
  };
  const changes = [
    ...onlyIn(before, after).map((key) => `lost ${key}`),
    ...onlyIn(after, before).map((key) => `new ${key}`),
  ];
  return changes.length === 0 ? [] : [{ look, reason: changes.join("; ") }];
};

/** A story ends early only if the network has stayed clear, so its last look decides. */
const repairedNetworkClears: Property = ({ isUnrepaired }, looks) =>
  isUnrepaired
    ? undefined
    : looks.slice(-1).flatMap((look) => {
        const left = [
          ...look.verdict.findings.map(findingKey),
          ...look.checks.flatMap(({ node, state = "good" }) =>
            state === "good" ? [] : [`the check of ${node} is ${state}`],
          ),
        ];
        return isClear(look) ? [] : [{ look, reason: `still ${left.join("; ")}` }];
      });

/**
 * A check reads the records at other moments than the verdict, so any look of the same settled phase may confirm it.
 * The liar is left out, because its check sees its true state and the verdict the false one.
 */
const checkBlamesOnlyWithVerdict: Property = ({ liar }, looks) => {
  const blames = looks
    .filter(({ isSettled }) => isSettled)
    .flatMap((look) =>
      look.checks
        .filter(({ node }) => liar === undefined || node !== hostName(liar.host))
        .map(({ node, findings }) => ({ look, node, level: levelOfNode(findings, node) }))
        .filter(({ level }) => level > 0),
    );
  if (blames.length === 0) return undefined;
  return blames
    .filter(({ look, node, level }) =>
      settledIn(look.phase, looks).every(({ verdict }) => levelOfNode(verdict.findings, node) < level),
    )
    .map(({ look, node, level }) => ({ look, reason: `only the check of ${node} calls it ${LEVELS[level]}` }));
};

/** In one update, a check may read as many records as its node has peers and nodes that report a fault about it. */
const checkReadsNoMoreThanPeersAndReporters: Property = (_, looks) => {
  if (looks.at(-1)?.reads.records === 0) return undefined;
  const look = looks.find(({ reads }) => reads.beyondPeersAndReporters > 0);
  return look === undefined ? [] : [{ look, reason: "a check has read too many records" }];
};

/** The clock is named with its offset, and its node is never blamed for the probes that it cannot answer. */
const wrongClockIsNamed: Property = ({ faults }, looks) => {
  const clock = faults.find(({ kind }) => kind === "clock");
  if (clock === undefined) return undefined;
  const node = placeText(clock.place);
  return looks.flatMap((look) => {
    const own = look.verdict.findings.filter(({ scope, nodes }) => scope === "host" && nodes[0] === node);
    const outage = own.find(({ kind }) => kind === "probe-port" || kind === "no-answer");
    if (outage !== undefined) return { look, reason: `the verdict has ${findingKey(outage)}` };
    const isNamed = own.some(
      ({ hint }) => hint?.type === "clock" && Math.abs(hint.offsetMs / 1_000 / clock.size - 1) < 0.2,
    );
    return isNamed || !look.isSettled || look.phase === "repair"
      ? []
      : { look, reason: `nothing names the clock of ${node}` };
  });
};

const cutOffClientsAreOneFinding: Property = ({ faults }, looks) =>
  faults.some(({ place }) => place.scope === "clients")
    ? looks
        .filter(({ isSettled, phase }) => isSettled && phase !== "repair")
        .map((look) => ({ look, bad: look.verdict.findings.filter(({ level }) => level === "bad") }))
        .filter(({ bad }) => bad.length !== 1 || bad[0]?.hint?.type !== "group")
        .map(({ look, bad }) => ({ look, reason: `the bad findings are [${bad.map(findingKey).join("; ")}]` }))
    : undefined;

/** The new names reverse the order of the nodes. Each look at which the findings change is diagnosed again. */
const renamingChangesNoFinding: Property = (_, looks) => {
  const keysOf = (findings: readonly Finding[]): string => findings.map(findingKey).sort().join("; ");
  return looks
    .filter(({ verdict }, i) => keysOf(verdict.findings) !== keysOf(looks[i - 1]?.verdict.findings ?? []))
    .flatMap((look) => {
      const sorted = look.nodes.map(({ name }) => name).sort();
      const names = new Map(sorted.map((name, i) => [name, sorted.at(-1 - i)]));
      const nodes = renamed(look.nodes.toReversed(), names) as NodeView[];
      const after = keysOf(renamed(diagnoseCluster({ nodes, nowMs: look.nowMs }).findings, names) as Finding[]);
      const before = keysOf(look.verdict.findings);
      return after === before ? [] : { look, reason: `[${before}] becomes [${after}]` };
    });
};

function renamed(value: unknown, names: ReadonlyMap<unknown, unknown>): unknown {
  if (Array.isArray(value)) return value.map((item) => renamed(item, names));
  if (typeof value !== "object" || value === null || ArrayBuffer.isView(value)) return names.get(value) ?? value;
  const copy: Record<string, unknown> = { ...value };
  for (const key in copy) if (typeof copy[key] !== "number") copy[key] = renamed(copy[key], names);
  return copy;
}

export const PROPERTIES: Readonly<Record<string, Property>> = {
  "No healthy node is ever bad": noHealthyNodeIsBad,
  "A node far worse than the rest is named": farWorseNodeIsNamed,
  "A worse fault gets no milder level": worseFaultIsNoMilder,
  "A restart changes no finding": restartChangesNoFinding,
  "A repaired network clears": repairedNetworkClears,
  "A check blames its node only if the verdict does": checkBlamesOnlyWithVerdict,
  "A check reads no more than its peers and reporters": checkReadsNoMoreThanPeersAndReporters,
  "A wrong clock is named as that": wrongClockIsNamed,
  "Clients that reach only the servers are one finding": cutOffClientsAreOneFinding,
  "Renaming the nodes changes no finding": renamingChangesNoFinding,
};

/** Identifies a finding without its figures. The nodes of a wide finding change with the peers, and are left out. */
export function findingKey({ level, kind, scope, nodes }: Finding): string {
  return [level, kind, scope, ...(scope === "host" || scope === "link" ? nodes.toSorted() : [])].join(" ");
}

/**
 * Returns whether this is a node's bad fault that stands out from `wide`, the fault that the rest shares. A loss or a
 * delay must be FAR_WORSE_FACTOR times that of the rest. Any other fault stands out only if the rest is not bad.
 */
function isFarWorse(fault: Fault, wide: Fault | undefined, backgroundLossRatio: number, phase: Phase): boolean {
  const isBad = (one: Fault): boolean => isBadSize(one.kind, sizeIn(phase, one));
  const measure = (one: Fault | undefined, what: "lossRatio" | "delayMs"): number =>
    (one && FAULT_KINDS[one.kind][what]?.(sizeIn(phase, one))) ?? 0;
  if (fault.place.scope !== "host" || !isBad(fault)) return false;
  const [lossRatio, delayMs] = [measure(fault, "lossRatio"), measure(fault, "delayMs")];
  if (lossRatio > 0)
    return lossRatio >= Math.min(1, FAR_WORSE_FACTOR * (measure(wide, "lossRatio") + backgroundLossRatio));
  if (delayMs > 0) return delayMs >= FAR_WORSE_FACTOR * measure(wide, "delayMs");
  return wide === undefined || !isBad(wide);
}

function settledIn(phase: Phase, looks: readonly Look[]): Look[] {
  return looks.filter((look) => look.isSettled && look.phase === phase);
}

/** Returns the level that the verdict gives a place, as an index of LEVELS. */
function levelAt({ verdict }: Look, place: Place): number {
  if (!("hosts" in place))
    return worstLevel(verdict.findings.filter(({ scope }) => scope === "boundary" || scope === "cluster"));
  const names = place.hosts.map(hostName);
  if (place.scope === "host") return levelOfNode(verdict.findings, names[0]);
  const issues = [...verdict.bad, ...verdict.degraded];
  return worstLevel(issues.filter(({ from, to }) => names.includes(from.name) && names.includes(to.name)));
}

function levelOfNode(findings: readonly Finding[], node: string | undefined): number {
  return worstLevel(findings.filter(({ scope, nodes }) => scope === "host" && nodes[0] === node));
}

function worstLevel(found: readonly Pick<Finding, "level">[]): number {
  return Math.max(0, ...found.map(({ level }) => LEVELS.indexOf(level)));
}

function isProbed({ nodes }: Look, ends: readonly string[]): boolean {
  return nodes.some(
    ({ name, state }) =>
      ends.includes(name) && state?.record.links?.some(({ peer, sent }) => sent > 0 && ends.includes(peer)),
  );
}
