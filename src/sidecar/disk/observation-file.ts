/** Stores this node's scores of its peers, the last day's link faults and what their detectors remember. */
import { join } from "node:path";
import type { SavedLink } from "../../beacon/diagnosis/detect/fault-log.js";
import { MAX_RTT_US } from "../../beacon/records/codecs/beacon-codec.js";
import { hasFields, int, name, type RecordOf, PPM, RecordError, time } from "../../beacon/records/fields.js";
import { peerFaultField } from "../../beacon/records/codecs/link-codec.js";
import type { PeerFault } from "../../beacon/records/record.js";
import { readRelease02Faults, addRelease02Faults } from "../earlier-releases.js";
import { readDocument, writeDocument } from "./atomic-file.js";

export const OBSERVATION_FILE = "observations.json";

const observation = {
  /** The peer is identified by its Consul node name. */
  peer: name,
  scorePpm: int(PPM),
  /** The observation was made at this Unix time. */
  atMs: int(),
};
export interface SavedObservation extends RecordOf<typeof observation> {}

const baselineFields = { usualUs: int(MAX_RTT_US), spreadUs: int(MAX_RTT_US) };
const countsFields = { sent: int(2 ** 31), lost: int(2 ** 31), atMs: time };
const seriesFields = {
  cause: name,
  count: int(2 ** 31),
  sinceMs: time,
  lastSinceMs: time,
  untilMs: time,
  lastPeriodMs: int(),
  downMs: int(),
};

export interface SavedObservations {
  observations: readonly SavedObservation[];
  /** Only faults that have ended are stored. */
  faults: readonly PeerFault[];
  /** Release 0.3.1 neither writes nor reads the links. */
  links?: readonly SavedLink[];
}

/**
 * Returns the stored observations. An invalid file counts as empty, because peers are soon observed again. Throws
 * StateError if the file cannot be read.
 */
export function readObservations(stateDir: string): SavedObservations {
  const read = ({ observations, faults, links }: Record<string, unknown>): SavedObservations => {
    const rows = (observations as unknown[]).filter((row) => hasFields(observation, row));
    return {
      observations: rows.map(({ peer, scorePpm, atMs }) => ({ peer, scorePpm, atMs })),
      faults: (Array.isArray(faults) ? faults : readRelease02Faults(rows)).flatMap(
        (row: unknown) => parseFault(row) ?? [],
      ),
      ...(Array.isArray(links) && { links: links.filter(isSavedLink) }),
    };
  };
  return readDocument(join(stateDir, OBSERVATION_FILE), read) ?? { observations: [], faults: [] };
}

/** Throws StateError. */
export function writeObservations(stateDir: string, { observations, faults, links }: SavedObservations): void {
  const rows = addRelease02Faults(observations, faults);
  writeDocument(join(stateDir, OBSERVATION_FILE), { observations: rows, ...(faults.length > 0 && { faults }), links });
}

/**
 * Returns the fault if it has ended and is valid in a signed record, and otherwise undefined. One invalid fault would
 * keep the node from signing any record.
 */
function parseFault(row: unknown): PeerFault | undefined {
  try {
    const { peer, fault } = peerFaultField.read(peerFaultField.write(row as PeerFault));
    return fault.what === undefined || fault.untilMs === undefined
      ? undefined
      : { peer, fault: { ...fault, what: fault.what } };
  } catch (error) {
    if (error instanceof RecordError || error instanceof TypeError) return undefined;
    throw error;
  }
}

function isSavedLink(row: unknown): row is SavedLink {
  if (!hasFields({ peer: name, watchedSinceMs: time }, row)) return false;
  const { fastest, counts, series } = row as { fastest?: unknown; counts?: unknown; series?: unknown };
  return (
    (fastest === undefined || hasFields(baselineFields, fastest)) &&
    (counts === undefined || hasFields(countsFields, counts)) &&
    Array.isArray(series) &&
    series.every((one) => hasFields(seriesFields, one))
  );
}
