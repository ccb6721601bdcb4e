/**
 * Logs whether traffic counting works. A host that lacks nft or CAP_NET_ADMIN is not faulty, so it logs one info line
 * instead of an error.
 */
import type { Logger } from "pino";
import type { HealthLog } from "../../../runtime/health-log.js";
import { NftError } from "./nft-table.js";

export function trafficHealth(
  health: Pick<HealthLog, "up" | "down">,
  logger: Pick<Logger, "info">,
): Pick<HealthLog, "up" | "down"> {
  let missingPrerequisite = "";
  return {
    up: () => {
      if (missingPrerequisite !== "") logger.info({}, "traffic is counted now");
      missingPrerequisite = "";
      health.up();
    },
    down: (error) => {
      if (!(error instanceof NftError) || (error.code !== "missing" && error.code !== "permission"))
        return health.down(error);
      if (missingPrerequisite !== error.code) logger.info({ reason: error.message }, "traffic is not counted");
      missingPrerequisite = error.code;
    },
  };
}
