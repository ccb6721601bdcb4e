/** States what an operator can rely on. Each property returns its violations. */
import { isDuring, LIAR, nameOf, type Story, type StoryFault } from "./generate.js";
import type { Heard, Night } from "./play.js";
import { kindOf, msOf, nodesOf } from "./records.js";

type Subject = Heard["finding"];

const keyOf = ({ kind, scope, nodes }: Pick<Subject, "kind" | "scope" | "nodes">): string =>
  `${kind === "sidecar-down" ? "no-answer" : kind} ${scope === "host" || scope === "link" ? nodes.toSorted().join() : "wide"}`;

export const heardText = ({ minute, status, id, finding }: Heard): string =>
  `${minute.toFixed(1)} ${status} ${id} ${keyOf(finding)}`;

function keysOf(fault: StoryFault): string[] {
  const names = nodesOf(fault).map(nameOf);
  const places = typeof fault.at === "string" ? ["wide"] : "link" in fault.at ? [names.join()] : names;
  return places.map((place) => `${kindOf(fault)} ${place}`);
}

/** Returns whether a sidecar reaches Consul and the receiver. Three troubles at once can stop all three senders. */
function canDeliver({ troubles }: Story, minute: number): boolean {
  const has = (name: keyof Story["troubles"]) => isDuring(troubles[name], minute);
  const isNoneLeft = has("writer-dies") && has("writer-blocked") && has("writer-clock");
  return !(has("consul-outage") || has("receiver-down") || has("receiver-waits") || isNoneLeft);
}

const minutesFrom = (first: number, count: number) => Array.from({ length: count }, (_, i) => first + i);
const lastWords = (heard: Heard[]) => [...new Map(heard.map((one) => [one.id, one])).values()];
const hasReturned = ({ finding }: Heard): boolean => (finding.occurrences ?? 1) > 1;
const isOfLiarsLink = ({ finding }: Heard): boolean => finding.scope === "link" && finding.nodes.includes(nameOf(LIAR));

/** Among many dead nodes, the liar's links can look like a boundary, which is not that between the zones. */
function withoutFalseBoundaries({ story, heard }: Night): Heard[] {
  const isFalse = ({ scope, sides, sinceMs }: Subject): boolean =>
    scope === "boundary" && sides?.[0]?.zone === null && isDuring(story.troubles.liar, (sinceMs - msOf(0)) / 60_000);
  return heard.filter(({ finding }) => !isFalse(finding));
}

export const PROPERTIES: Record<string, (night: Night) => string[]> = {
  "a bad fault of three minutes is told within five": ({ story, named, heard }) => {
    const namedKeys = named.map((findings) => new Set(findings.map(keyOf)));
    const isTold = (fault: StoryFault, key: string): boolean => {
      const since = minutesFrom(0, story.minutes - 5).find(
        (first) =>
          minutesFrom(first, 3).every((minute) => isDuring(fault, minute) && namedKeys[minute]?.has(key)) &&
          minutesFrom(first, 5).every((minute) => canDeliver(story, minute)),
      );
      if (since === undefined) return true;
      // A liar makes each link look like the beginning of a lossy zone, and a new writer waits for that zone again.
      const isWaitRepeated = minutesFrom(since, 5).some(
        (minute) => isDuring(story.troubles.liar, minute) && story.troubles["writer-clock"]?.from === minute,
      );
      const dueBy = since + (isWaitRepeated ? 7 : 5);
      const words = heard.filter(({ finding, minute }) => keyOf(finding) === key && minute <= dueBy);
      const last = words.findLast(({ minute }) => minute < fault.from);
      // An incident that has returned stays firing for 30 minutes, and so does one whose pause nobody could see.
      const isUnbroken = !canDeliver(story, fault.from - 1) || namedKeys[fault.from - 1]?.has(key);
      if (last?.status === "firing" && (hasReturned(last) || isUnbroken)) return true;
      return words.some(({ status, minute }) => status === "firing" && minute >= fault.from);
    };
    return story.faults.flatMap((fault) =>
      keysOf(fault)
        .filter((key) => !fault.isSilenced && !isTold(fault, key))
        .map((key) => `${key} of minute ${fault.from}`),
    );
  },

  "what has fired is resolved after its end": ({ story, heard }) => {
    const lasting = story.faults
      .filter(({ until, what }) => until > story.minutes && !what.startsWith("slight"))
      .flatMap(keysOf);
    const isResting = (last: Heard): boolean => {
      const ends = story.faults
        .filter((fault) => keysOf(fault).includes(keyOf(last.finding)))
        .map(({ until }) => until);
      return hasReturned(last) && (ends.length === 0 || Math.max(last.minute, ...ends) + 35 > story.minutes);
    };
    return lastWords(heard)
      .filter((last) => last.status === "firing" && last.finding.occurrences !== undefined)
      .filter((last) => !lasting.includes(keyOf(last.finding)) && !isResting(last))
      // A restore erases an incident. The signed history brings back an honest fault, but not a lie.
      .filter((last) => !(isOfLiarsLink(last) && isDuring(story.troubles.snapshot, last.minute)))
      .map(heardText);
  },

  "nothing is resolved while it lasts": (night) =>
    withoutFalseBoundaries(night)
      .filter(({ status, finding, minute }) => {
        const { story, heard } = night;
        // The diagnosis can draw a second boundary for one fault, which is not resolved while the first one fires.
        const words = heard.filter((one) => one.minute <= minute && keyOf(one.finding) === keyOf(finding));
        if (keyOf(finding).endsWith("wide") && lastWords(words).some((one) => one.status === "firing")) return false;
        // A message that the receiver has held up can be about an earlier end.
        const covers = ({ from, until }: StoryFault) => msOf(from + 0.5) < (finding.untilMs ?? 0) && minute < until;
        return (
          status === "resolved" && story.faults.some((fault) => covers(fault) && keysOf(fault).includes(keyOf(finding)))
        );
      })
      .map(heardText),

  "a silenced fault is not told": (night) => {
    const silenced = night.story.faults.filter(({ isSilenced }) => isSilenced).flatMap(keysOf);
    return withoutFalseBoundaries(night)
      .filter(({ finding }) => silenced.includes(keyOf(finding)))
      .map(heardText);
  },

  "one node causes no flood, no failed round and no deletion": ({ heard, damage }) => {
    const { size } = new Set(heard.filter(isOfLiarsLink).map(({ id }) => id));
    return [...damage, ...(size > 16 ? [`${size} incidents of the liar were told`] : [])];
  },

  "nodes that vanish together are one message": ({ story, heard }) =>
    story.faults
      .filter((fault) => fault.what === "down" && nodesOf(fault).length > 1)
      .flatMap((fault) => {
        const keys = keysOf(fault);
        // A message about an outage that has ended is about an earlier fault of the node.
        const firing = heard
          .filter(({ finding }) => finding.untilMs === null)
          .filter(
            ({ status, finding, minute }) =>
              status === "firing" && isDuring(fault, minute) && keys.includes(keyOf(finding)),
          );
        // A new sender can repeat a message, so only the first word on each node counts.
        const { size } = new Set(new Map(firing.toReversed().map(({ id, post }) => [id, post])).values());
        return size > 1 ? `${size} messages` : [];
      }),
};
