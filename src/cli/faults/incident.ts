/** Formats one incident for `cluster faults --id`. */
import { causesText } from "../../beacon/diagnosis/causes/words.js";
import { silenceText } from "../../beacon/diagnosis/silences/words.js";
import type { ClusterHealth } from "../../beacon/diagnosis/verdict.js";
import {
  aboutText,
  adviceText,
  causeWordsOf,
  labelText,
  linkIssueText,
  linkNameText,
} from "../../beacon/diagnosis/wording.js";
import type { Incident } from "../../beacon/incidents/incident.js";
import { incidentText, returnsText, serviceText } from "../../beacon/incidents/wording.js";
import type { Signed } from "../../beacon/records/envelope.js";
import { isTrusted, type NodeView } from "../../beacon/trust/node-view.js";
import type { IncidentRecord } from "../../features/incidents/store/documents.js";
import { printable } from "../terminal/printable.js";
import { presentIfWorse } from "./fault-list.js";

export interface IncidentSigner {
  node: string;
  beaconId: string;
  /** False unless a trusted node has this key at present, or has rotated away from it. */
  isTrusted: boolean;
}

export function signerOf(
  { record, key, beaconId }: Signed<IncidentRecord>,
  nodes: readonly NodeView[],
): IncidentSigner {
  const { trust, beacon, rotations = [] } = nodes.find(({ name }) => name === record.node) ?? {};
  const keys = [beacon?.key.hex, ...rotations.map(({ oldKey }) => oldKey)];
  const isKnown = trust !== undefined && (isTrusted(trust) || trust === "expired");
  return { node: record.node, beaconId, isTrusted: isKnown && keys.includes(key.hex) };
}

export function incidentLines(
  incident: Incident,
  signer: IncidentSigner,
  verdict: ClusterHealth,
  timeText: (ms: number) => string,
): string[] {
  const { id, finding, condition, sinceMs, untilMs, partOf, silence } = incident;
  const { level, links } = finding;
  const present = presentIfWorse(incident, verdict);
  const worst = present ?? finding.worst;
  const isOngoing = untilMs === undefined;
  const rows = {
    Level: isOngoing && incident.level !== level ? `${incident.level}, was ${level}` : level,
    "Since (UTC)": aboutText(finding) + timeText(sinceMs),
    Until: isOngoing ? "now" : aboutText(finding) + timeText(untilMs),
    Returns: returnsText({ ...incident, kind: finding.kind }, Date.now()),
    Links: links === 0 ? undefined : String(links),
    [present ? "Now" : "Worst"]: worst && `${linkNameText(worst)}, ${linkIssueText(worst)}`,
    Zone: incident.lostZone && `All of ${labelText("zone", incident.lostZone)} failed.`,
    Service: serviceText(incident),
    Silence: silence && silenceText(silence),
    "Part of": partOf,
    Advice:
      condition === undefined || causeWordsOf(finding) !== undefined
        ? adviceText(finding)
        : causesText(finding.counters ?? []),
    "Signed by": `${signer.node} (${signer.beaconId})${signer.isTrusted ? "" : ", whose key is not currently trusted"}`,
  };
  return [
    `Incident ${id}: ${incidentText(incident)}`,
    ...Object.entries(rows).flatMap(([name, value]) => (value === undefined ? [] : `  ${name.padEnd(12)} ${value}`)),
  ].map((line) => printable(line));
}
