/** Leaves faults that fail validation out of the state, because one of them would keep the node from signing at all. */
import type { Logger } from "pino";
import { RecordError } from "../../base/fields.js";
import { peerFaultField } from "../../beacon/records/codecs/link-codec.js";
import type { NodeState, PeerFault } from "../../beacon/records/record.js";

export class InvalidFaultFilter {
  /** The set identifies the faults that the last call left out, so that each is logged only once. */
  #logged = new Set<string>();

  constructor(private readonly logger: Pick<Logger, "warn">) {}

  /** Returns the fields without their invalid faults. */
  filter<F extends Pick<NodeState, "links" | "otherFaults">>(fields: F): F {
    const leftOut = new Set<string>();
    const isValid = ({ peer, fault }: PeerFault): boolean => {
      const reason = validationFailure({ peer, fault });
      if (reason === undefined) return true;
      const id = `${peer} ${fault.what} ${fault.sinceMs}`;
      if (!this.#logged.has(id) && !leftOut.has(id))
        this.logger.warn(
          { peer, fault, reason },
          "leaving an invalid fault out of this node's record: report this bug",
        );
      leftOut.add(id);
      return false;
    };
    const links = fields.links?.map((report) => {
      const { peer, faults = [] } = report;
      const valid = faults.filter((fault) => isValid({ peer, fault }));
      if (valid.length === faults.length) return report;
      // A link whose active fault is left out must not count as good.
      const lacksActiveFault = faults.some((fault) => fault.untilMs === undefined && !valid.includes(fault));
      return { ...report, faults: valid, ...(lacksActiveFault && { isUndecided: true }) };
    });
    const otherFaults = fields.otherFaults?.filter(isValid);
    this.#logged = leftOut;
    return leftOut.size === 0 ? fields : { ...fields, ...(links && { links }), ...(otherFaults && { otherFaults }) };
  }
}

function validationFailure(fault: PeerFault): string | undefined {
  try {
    peerFaultField.read(peerFaultField.write(fault));
    return undefined;
  } catch (error) {
    if (error instanceof RecordError) return error.message;
    throw error;
  }
}
