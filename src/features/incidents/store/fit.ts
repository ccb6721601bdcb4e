/** Cuts an incident down to what every reader accepts. Its details come from the nodes, which can sign anything. */
import type { NodeTrace } from "../../../beacon/diagnosis/findings.js";
import type { Incident } from "../../../beacon/incidents/incident.js";
import { omitUndefined } from "../../../beacon/omit-undefined.js";
import { RecordError } from "../../../beacon/records/fields.js";
import type { SigningContext } from "../../../sidecar/self/self.js";
import { incidentDocument, MAX_DOCUMENT_BYTES } from "./documents.js";
import { storedIncident } from "./incident-codec.js";

const LIST_LIMITS = [128, 64, 32, 16, 8, 4, 2];

/**
 * Returns the incident as a reader will decode it. Long lists and reasons are cut until its document fits. If that is
 * not enough, or a detail is invalid, it loses its details. Returns undefined if even that fails.
 */
export function fitIncident(incident: Incident, signing: SigningContext, nowMs: number): Incident | undefined {
  const { hint: _hint, counters: _counters, traces: _traces, ...finding } = incident.finding;
  const fit = (form: Incident): Incident | undefined => {
    try {
      const whole = storedIncident.read(JSON.parse(JSON.stringify(form)));
      for (const limit of LIST_LIMITS) {
        const cut = cutTo(whole, limit);
        if (Buffer.byteLength(incidentDocument(cut, signing, nowMs)) <= MAX_DOCUMENT_BYTES) return cut;
      }
    } catch (error) {
      if (!(error instanceof RecordError)) throw error;
    }
    return undefined;
  };
  return fit(incident) ?? fit({ ...incident, finding });
}

function cutTo(incident: Incident, limit: number): Incident {
  const { finding, silence, actions } = incident;
  const cutNodes = <T extends { nodes: readonly string[] }>(of: T): T => ({ ...of, nodes: of.nodes.slice(0, limit) });
  const cutReason = <T extends { reason: string }>(of: T): T =>
    of.reason.length > limit * 8 ? { ...of, reason: `${of.reason.slice(0, limit * 8 - 1)}…` } : of;
  // The last hops matter most, so a long trace first loses its passing flow, and then all but its last address.
  const cutTrace = (whole: NodeTrace): NodeTrace => {
    const { passing: _, failing, ...trace } = whole;
    const hops = failing?.hops.map((hop, i, all) => (limit > 4 || i === all.length - 1 ? hop : "...")) ?? [];
    return failing === undefined ? trace : { ...trace, failing: { ...failing, hops } };
  };
  const traces = limit > 8 ? finding.traces : finding.traces?.map(cutTrace);
  const sides = finding.sides && ([cutNodes(finding.sides[0]), cutNodes(finding.sides[1])] as const);
  const counters = finding.counters
    ?.slice(0, limit / 2)
    .map((one) => ({ ...one, causes: one.causes.slice(0, limit / 2) }));
  return {
    ...incident,
    finding: { ...cutNodes(finding), ...omitUndefined({ sides, counters, traces }) },
    ...omitUndefined({ silence: silence && cutReason(silence) }),
    actions: actions.slice(-limit).map(cutReason),
  };
}
