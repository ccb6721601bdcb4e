/**
 * Shows the status line at the top of the page: the suspect, the evidence, and what to do. The header has the same
 * height in every state, so that nothing below it moves.
 */
import { useEffect } from "preact/hooks";
import { formatUtcTime } from "../base/text/time-text.js";
import { formatDuration } from "../cli/terminal/format-values.js";
import { displayedStatusLineOf, STARTING, type StatusLine } from "../cli/faults/status-line.js";
import type { PageState } from "../sidecar/view/live-state.js";
import { NO_ANSWER } from "./requests.js";
import { stateAgeMs, cluster, isStale, isStarting, isViewer, nowMs, shortName } from "./state.js";
import { Sentence } from "./words.js";

type StatusIcon = "good" | "wait" | "over" | "degraded" | "bad" | "lost";

const ICON_PATHS: Readonly<Record<StatusIcon, string>> = {
  good: "M16 29 25 38 41 20",
  wait: "M28 18v10l7 5",
  over: "M16 29 25 38 41 20",
  degraded: "M28 20v14M28 43v1",
  bad: "M28 13v15M28 42v1",
  lost: "M20 21a8 8 0 1 1 11 7q-3 2-3 5M28 42v1",
};

/** If a workstation loses its VPN or its token, the cluster is not at fault, and the nodes' states are unknown. */
function viewerOutageLine({ silent, atMs }: PageState): Pick<StatusLine, "suspect" | "proof" | "advice"> | undefined {
  const outage = silent.find(
    ({ source, reason }) => source !== "this-host" && (source === "consul-agent" || reason === "refused"),
  );
  if (outage === undefined) return undefined;
  const proof = `The last values are from ${formatUtcTime(atMs - outage.forMs, atMs)} UTC.`;
  return outage.reason === "refused"
    ? {
        suspect: "Consul refuses your requests.",
        proof,
        advice: "Your token may have expired. Start `hypercore ui` again to see the reason.",
      }
    : {
        suspect: "This computer cannot reach Consul.",
        proof,
        advice: "Check your connection, and the agent at CONSUL_HTTP_ADDR.",
      };
}

function headerContent(): Omit<StatusLine, "look"> & { mark: StatusIcon; isBand: boolean; title: string } {
  const state = cluster.value;
  const isLost = isStale.value;
  const oldState = state ? `Everything below shows the state at ${formatUtcTime(state.atMs, state.atMs)} UTC.` : "";
  if (isStarting.value) {
    const { text: suspect, proof } = STARTING;
    return {
      suspect,
      proof: `${proof} ${oldState}`,
      advice: "",
      basis: "",
      mark: "wait",
      isBand: false,
      title: suspect,
    };
  }
  if (state === undefined) {
    const suspect = isLost ? NO_ANSWER : "Reading the cluster …";
    return { suspect, proof: "", advice: "", basis: "", mark: isLost ? "lost" : "wait", isBand: false, title: suspect };
  }
  if (isLost)
    return {
      suspect: `This page has not been updated for ${formatDuration(stateAgeMs.value)}.`,
      proof: oldState,
      advice: isViewer.value ? "Is `hypercore ui` still running?" : `Is the sidecar on ${state.self} running?`,
      basis: "",
      mark: "lost",
      isBand: false,
      title: "No updates",
    };
  const outage = isViewer.value ? viewerOutageLine(state) : undefined;
  if (outage !== undefined) return { ...outage, basis: "", mark: "lost", isBand: false, title: outage.suspect };
  const sentence = displayedStatusLineOf(state.verdict, state.atMs);
  // A single bad link is less serious than a bad host, so the header gets no coloured background.
  const { state: name, findings } = state.verdict;
  const isBand = sentence.look === "bad" && (name !== "links-bad" || findings[0]?.scope !== "link");
  // Green means that nothing is wrong, so a fault that is only silenced gets the grey mark.
  const isSilenced =
    sentence.look === "good" && state.verdict.silenced.some(({ silence }) => silence.mode !== "accepted");
  return { ...sentence, mark: isSilenced ? "over" : sentence.look, isBand, title: sentence.suspect };
}

/**
 * If the header's suspected cause, evidence or advice is longer than its limit here, it gets a smaller font, so that
 * the header keeps its height.
 */
const LONG_SUSPECT_CHARS = 36;
const LONG_EVIDENCE_CHARS = 170;
const LONG_ADVICE_CHARS = 80;
/**
 * A suspected cause of more than 52 characters takes two lines, which leaves one line for the evidence in the normal
 * font.
 */
const TWO_LINE_SUSPECT_CHARS = 52;
const ONE_LINE_EVIDENCE_CHARS = 80;
/** With more text than this, as for several faults of nodes with long names, all three parts get smaller still. */
const DENSE_HEADER_CHARS = 420;

/** Wraps links, hyphenated names, and numbers with their units, in spans that prevent a line break inside them. */
function withUnbreakableSpans(text: string) {
  return text
    .split(/(\S+ [→↔] \S+|\S*-\S*|\S+ (?:%|(?:ms|s|min|h|UTC)\b)\S*)/)
    .map((part, i) => (i % 2 === 0 ? part : <span key={i}>{part}</span>));
}

export function StatusHeader() {
  const { suspect, proof, advice, basis, mark, isBand, title } = headerContent();
  const isLong =
    proof.length > (suspect.length > TWO_LINE_SUSPECT_CHARS ? ONE_LINE_EVIDENCE_CHARS : LONG_EVIDENCE_CHARS);
  const isDense = suspect.length + proof.length + advice.length > DENSE_HEADER_CHARS;
  useEffect(() => {
    document.title = title;
    document.querySelector("link[rel=icon]")?.setAttribute("href", `/page/icon.svg?look=${mark}`);
  }, [title, mark]);
  return (
    <header class={`${mark}${isBand ? " band" : ""}`}>
      <div class="inner">
        <svg class="mark" viewBox="0 0 56 56" aria-hidden="true">
          {mark === "good" || mark === "wait" ? (
            <circle cx="28" cy="28" r="26" />
          ) : (
            <path class="box" d={mark === "degraded" ? "M28 1 56 54H0z" : "M2 2h52v52H2z"} />
          )}
          <path class="sign" d={ICON_PATHS[mark]} />
        </svg>
        <div class={`said${advice.length > LONG_ADVICE_CHARS ? " wordy" : ""}${isDense ? " dense" : ""}`}>
          <h1>
            <span class={`who${suspect.length > LONG_SUSPECT_CHARS ? " long" : ""}`}>
              {withUnbreakableSpans(suspect)}
            </span>{" "}
            <span class={`proof${isLong ? " long" : ""}`}>
              <Sentence text={proof} plain={withUnbreakableSpans} />
            </span>
          </h1>
          {advice !== "" && (
            <p>
              <Sentence text={advice} plain={withUnbreakableSpans} />
            </p>
          )}
          {basis !== "" && <p class="basis">{withUnbreakableSpans(basis)}</p>}
        </div>
        {cluster.value !== undefined && (
          <div class="clock">
            <time>{formatUtcTime(nowMs.value, nowMs.value)} UTC</time>
            <span>
              seen by {isViewer.value ? "this computer" : shortName(cluster.value.self)},{" "}
              {formatDuration(stateAgeMs.value)} ago
            </span>
          </div>
        )}
      </div>
      <p class="hidden" role="status">
        {title}
      </p>
    </header>
  );
}
