/** Reads the signed records of the trusted nodes once, as the input for computing reputation scores. */
import { trustedRecords, type TrustedRecords } from "../../beacon/quality/reputation.js";
import { CommandError } from "../command/command-error.js";
import type { SourceFlags } from "../command/flags/flags.js";
import { readNodesAndOutages, withSource } from "../sources/source.js";

export interface ReputationInput extends TrustedRecords {
  datacenter: string;
  /** The time is in Unix milliseconds. */
  readAtMs: number;
  /** Holds the hash of the scores that the sidecar computed from these records. It is undefined with --consul. */
  servedSha256: string | undefined;
}

/** Rejects with CommandError if no trusted node has a record, and otherwise like withSource and ClusterSource.read. */
export function readReputationInput(flags: SourceFlags): Promise<ReputationInput> {
  return withSource(flags, async (source) => {
    const { views, servedReputationSha256: servedSha256 } = await readNodesAndOutages(source);
    const trusted = trustedRecords(views);
    const [first] = trusted.states;
    if (first === undefined)
      throw new CommandError("no-records", `${source.name} has no signed record of a trusted node`);
    return { ...trusted, datacenter: first.record.datacenter, readAtMs: Date.now(), servedSha256 };
  });
}
