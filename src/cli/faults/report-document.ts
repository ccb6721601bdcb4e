/** Builds the JSON output of `cluster report`. It follows the conventions of nodes/documents.ts. */
import { faultMeasurementsJson, faultSidesJson } from "../../beacon/incidents/figures-json.js";
import { faultText, incidentText, listedKindOf } from "../../beacon/incidents/wording.js";
import { printable } from "../terminal/printable.js";
import { traceJson } from "./verdict-json.js";
import { documentHeader } from "./outages.js";
import { type ReportInputs, reportText } from "./report.js";

export function reportDocument(inputs: ReportInputs) {
  const { nodes, verdict, faults, nowMs } = inputs;
  const isPresent = faults.every((fault) => !("id" in fault));
  return {
    ...documentHeader(verdict.silent),
    writtenAtMs: nowMs,
    faults: faults.map(faultJson),
    /** `record` is the node's signed state, in base64, as it is stored in Consul. A report on an incident has none. */
    nodes: nodes.map(({ name, address, state }) => ({
      node: name,
      address,
      publicKey: state?.key.hex ?? null,
      record: isPresent && state !== undefined ? state.sealed.toBase64() : null,
    })),
    text: reportText(inputs),
  };
}

function faultJson(fault: ReportInputs["faults"][number]) {
  const {
    scope,
    level,
    nodes,
    sides,
    sinceMs = null,
    links,
    worst,
    shareRatio,
    counters = [],
    traces = [],
  } = fault.finding;
  const incident = "id" in fault ? fault : undefined;
  return {
    id: incident?.id ?? null,
    kind: listedKindOf(fault),
    scope,
    level,
    nodes,
    sides: faultSidesJson(sides),
    sinceMs: incident?.sinceMs ?? sinceMs,
    untilMs: incident?.untilMs ?? null,
    links,
    figures: faultMeasurementsJson(worst, shareRatio),
    worstLink:
      worst === undefined
        ? null
        : {
            from: worst.from.name,
            to: worst.to.name,
            forwardLossRatio: worst.forwardLossRatio ?? null,
            backwardLossRatio: worst.backwardLossRatio ?? null,
          },
    counters: counters.map(({ node, read, causes }) => ({
      node,
      read,
      causes: causes.map(({ device = null, ...cause }) => ({ device, ...cause })),
    })),
    traces: traces.map(traceJson),
    text: printable(incident === undefined ? faultText(fault) : incidentText(incident)),
  };
}
