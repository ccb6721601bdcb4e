/** Reads the signed records of the trusted nodes once, as the input for computing reputation scores. */
import { trustedRecords, type TrustedRecords } from "../../beacon/quality/reputation.js";
import { CommandError } from "../command/command-error.js";
import type { SourceFlags } from "../flags/flags.js";
import { listOnce, withSource } from "./source.js";

export interface ReadRecords extends TrustedRecords {
  datacenter: string;
  /** The time is in Unix milliseconds. */
  readAtMs: number;
  /** Holds the hash of the scores that the sidecar computed from these records. It is undefined with --consul. */
  servedSha256: string | undefined;
}

/** Rejects with CommandError if no trusted node has a record, and otherwise like withSource and Source.read. */
export function readRecords(flags: SourceFlags): Promise<ReadRecords> {
  return withSource(flags, async (source) => {
    const { views, servedReputationSha256: servedSha256 } = await listOnce(source);
    const believed = trustedRecords(views);
    const [first] = believed.states;
    if (first === undefined)
      throw new CommandError("no-records", `${source.name} has no signed record of a trusted node`);
    return { ...believed, datacenter: first.record.datacenter, readAtMs: Date.now(), servedSha256 };
  });
}
