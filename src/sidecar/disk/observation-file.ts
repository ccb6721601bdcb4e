/** Stores this node's scores of its peers and the last day's link faults, so that they survive a restart. */
import { join } from "node:path";
import { hasFields, int, name, type Of, PPM, RecordError } from "../../beacon/records/fields.js";
import { MAX_FAULTS, peerFault } from "../../beacon/records/link-codec.js";
import type { PeerFault } from "../../beacon/records/record.js";
import { LINK_FAULTS } from "../../beacon/earlier-releases.js";
import { readDocument, writeDocument } from "./atomic-file.js";

export const OBSERVATION_FILE = "observations.json";

const observation = {
  /** The peer is identified by its Consul node name. */
  peer: name,
  scorePpm: int(PPM),
  /** The observation was made at this Unix time. */
  atMs: int(),
};
export interface SavedObservation extends Of<typeof observation> {}

export interface Observed {
  observations: readonly SavedObservation[];
  /** Only faults that have ended are stored. */
  faults: readonly PeerFault[];
}

/**
 * Returns the stored observations. An invalid file counts as empty, because peers are soon observed again. Throws
 * StateError if the file cannot be read.
 */
export function readObservations(stateDir: string): Observed {
  const read = ({ observations, faults }: Record<string, unknown>): Observed => {
    const rows = (observations as unknown[]).filter((row) => hasFields(observation, row));
    const ofRows = rows.flatMap(({ peer, ...row }) =>
      "faults" in row && Array.isArray(row.faults) ? row.faults.map((fault: unknown) => ({ peer, fault })) : [],
    );
    return {
      observations: rows.map(({ peer, scorePpm, atMs }) => ({ peer, scorePpm, atMs })),
      faults: (Array.isArray(faults) ? faults : ofRows).flatMap((row: unknown) => parseFault(row) ?? []),
    };
  };
  return readDocument(join(stateDir, OBSERVATION_FILE), read) ?? { observations: [], faults: [] };
}

/** Release 0.2 reads a peer's faults from its observation, so the ones that it knows are there too. Throws StateError. */
export function writeObservations(stateDir: string, { observations, faults }: Observed): void {
  const known = faults.filter(({ fault }) => LINK_FAULTS.some((what) => what === fault.what));
  const rows = observations.map((row) => {
    const own = known.filter(({ peer }) => peer === row.peer).map(({ fault }) => fault);
    return own.length === 0 ? row : { ...row, faults: own.slice(0, MAX_FAULTS) };
  });
  writeDocument(join(stateDir, OBSERVATION_FILE), { observations: rows, ...(faults.length > 0 && { faults }) });
}

/**
 * Returns the fault if it has ended and fits in a record. One invalid fault would keep the node from signing at all.
 */
function parseFault(row: unknown): PeerFault | undefined {
  try {
    const { peer, fault } = peerFault.read(peerFault.write(row as PeerFault));
    return fault.what === undefined || fault.untilMs === undefined
      ? undefined
      : { peer, fault: { ...fault, what: fault.what } };
  } catch (error) {
    if (error instanceof RecordError || error instanceof TypeError) return undefined;
    throw error;
  }
}
