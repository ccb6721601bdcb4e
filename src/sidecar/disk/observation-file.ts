/** Stores this node's scores of its peers, the last day's link faults and what their detectors remember. */
import { join } from "node:path";
import type { SavedLink } from "../../beacon/diagnosis/detect/fault-log.js";
import * as json from "../../base/json/json-fields.js";
import { MAX_RTT_US } from "../../beacon/records/codecs/beacon-codec.js";
import { name, type RecordOf, PPM, stringEnum, trueOrAbsent } from "../../base/fields.js";
import { peerFaultField } from "../../beacon/records/codecs/link-codec.js";
import type { PeerFault } from "../../beacon/records/record.js";
import { readDocument, writeDocument } from "./atomic-file.js";

export const OBSERVATION_FILE = "observations.json";

const observation = {
  /** The peer is identified by its Consul node name. */
  peer: name,
  scorePpm: json.integer(0, PPM),
  /** The observation was made at this Unix time. */
  atMs: json.count,
};
export interface SavedObservation extends RecordOf<typeof observation> {}

/** Release 0.2 kept its faults in further fields of these rows. */
const observationRow = json.mapped(json.anyObject, (row) => ({ ...row, ...json.object(observation).read(row) }));

const rttUs = json.integer(0, MAX_RTT_US);
const counter = json.integer(0, 2 ** 31);
const series = json.object({
  cause: stringEnum(["own", "link", "stall"]),
  count: counter,
  sinceMs: json.time,
  lastSinceMs: json.time,
  untilMs: json.time,
  lastPeriodMs: json.count,
  downMs: json.count,
});
const savedLink = json.object({
  peer: name,
  watchedSinceMs: json.time,
  fastest: json.optional(json.object({ usualUs: rttUs, spreadUs: rttUs, isExact: trueOrAbsent })),
  counts: json.optional(json.object({ sent: counter, lost: counter, atMs: json.time })),
  series: json.array(series),
});

/** A fault must be valid in a signed record, because one invalid fault would keep the node from signing any. */
const endedFault = json.field((row): PeerFault | undefined => {
  const { peer, fault } = peerFaultField.read(peerFaultField.write(row as PeerFault));
  const { what, untilMs } = fault;
  return what === undefined || untilMs === undefined ? undefined : { peer, fault: { ...fault, what } };
});

const observationFile = json.object({
  observations: json.validItems(observationRow),
  faults: json.lenient(json.anyArray),
  links: json.lenient(json.validItems(savedLink)),
});

export interface SavedObservations {
  observations: readonly SavedObservation[];
  /** Only faults that have ended are stored. */
  faults: readonly PeerFault[];
  links?: readonly SavedLink[];
}

/**
 * Returns the stored observations. An invalid file counts as empty, because peers are soon observed again. Throws
 * StateError if the file cannot be read.
 */
export function readObservations(stateDir: string): SavedObservations {
  const saved = readDocument(join(stateDir, OBSERVATION_FILE), observationFile) ?? { observations: [] };
  return {
    ...saved,
    observations: saved.observations.map(({ peer, scorePpm, atMs }) => ({ peer, scorePpm, atMs })),
    faults: json.validItems(endedFault).read(saved.faults ?? faultsInRows(saved.observations)),
  };
}

/** Throws StateError. */
export function writeObservations(stateDir: string, { observations, faults, links }: SavedObservations): void {
  writeDocument(join(stateDir, OBSERVATION_FILE), { observations, ...(faults.length > 0 && { faults }), links });
}

/** Returns the faults of a file of release 0.2, which stored them in each peer's row. */
function faultsInRows(rows: readonly { peer: string }[]): { peer: string; fault: unknown }[] {
  return rows.flatMap(({ peer, ...row }) =>
    "faults" in row && Array.isArray(row.faults) ? row.faults.map((fault: unknown) => ({ peer, fault })) : [],
  );
}
