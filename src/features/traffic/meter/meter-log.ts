/** Tells the operator whether traffic is counted, on which interfaces, and what that means for the host's firewall. */
import type { Logger } from "pino";
import type { HealthLog } from "../../../runtime/telemetry/health-log.js";
import { NftError } from "./nft-table.js";

/**
 * Only their owner may change the meter's tables, so nft refuses a whole file that contains them. The tables of Docker
 * and CNI must stay out too, because iptables cannot read them once nft has reloaded them.
 */
export const SAVE_FIREWALL_COMMAND =
  "for t in 'inet filter'; do echo table $t; echo delete table $t; nft list table $t; done";
/** Before 1.1.0, nft uses freed memory when it prints a table with an owner as JSON. A trial could dump core. */
const VERSION_WITH_JSON_BUG = /^(0|1\.0)\./;

export interface MeterLogDeps {
  configuredUplinks: readonly string[];
  health: Pick<HealthLog, "up" | "down">;
  logger: Pick<Logger, "info" | "warn">;
}

export class MeterLog {
  #missingPrerequisite: NftError["code"] | undefined;
  #loggedUplinks: string | undefined;

  constructor(private readonly deps: MeterLogDeps) {}

  tableCreated(nftVersion: string | undefined): void {
    const { logger } = this.deps;
    logger.info(
      { saveWith: SAVE_FIREWALL_COMMAND },
      "save only your firewall's own tables, such as inet filter: nft cannot reload a file with the tables ibrl_*",
    );
    if (nftVersion !== undefined && VERSION_WITH_JSON_BUG.test(nftVersion))
      logger.warn(
        { nftVersion, fixedIn: "1.1.0" },
        "`nft -j list` prints broken JSON while traffic is counted, unless your distribution has patched this nft",
      );
  }

  counting(uplinks: readonly string[]): void {
    const { configuredUplinks, health, logger } = this.deps;
    if (this.#missingPrerequisite !== undefined) logger.info({}, "traffic is counted now");
    this.#missingPrerequisite = undefined;
    health.up();
    if (this.#loggedUplinks === uplinks.join()) return;
    this.#loggedUplinks = uplinks.join();
    logger.info({ uplinks }, "traffic is billed on these interfaces");
    const absent = configuredUplinks.filter((name) => !uplinks.includes(name));
    if (absent.length > 0) logger.warn({ absent }, "--traffic-uplinks names interfaces that this host does not have");
  }

  /** A host that lacks nft or CAP_NET_ADMIN is not faulty, so it logs one info line instead of an error. */
  failed(error: unknown): void {
    const { health, logger } = this.deps;
    const lacksPrerequisite = error instanceof NftError && (error.code === "missing" || error.code === "permission");
    if (!lacksPrerequisite) return health.down(error);
    if (this.#missingPrerequisite !== error.code) logger.info({ reason: error.message }, "traffic is not counted");
    this.#missingPrerequisite = error.code;
  }
}
