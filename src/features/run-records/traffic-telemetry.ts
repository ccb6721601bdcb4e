/** The log of the traffic meter. A host that cannot count is not a fault: one line says what is missing. */
import type { Logger } from "pino";
import type { HealthLog } from "../../runtime/health-log.js";
import { NftError } from "./nft-table.js";

export function trafficHealth(
  health: Pick<HealthLog, "up" | "down">,
  logger: Pick<Logger, "info">,
): Pick<HealthLog, "up" | "down"> {
  let lacked = "";
  return {
    up: () => {
      if (lacked !== "") logger.info({}, "traffic is counted now");
      lacked = "";
      health.up();
    },
    down: (error) => {
      if (!(error instanceof NftError) || (error.code !== "missing" && error.code !== "permission"))
        return health.down(error);
      if (lacked !== error.code) logger.info({ reason: error.message }, "traffic is not counted");
      lacked = error.code;
    },
  };
}
