/** Creates the price source that the settings select: a script, a schedule or a constant. */
import type { Logger } from "pino";
import type { Clock } from "../../runtime/clock.js";
import { SECRET_VARIABLES, type CoreSettings } from "../../runtime/settings/settings.js";
import { parsePrice, type PriceSource } from "./price.js";
import { parsePriceSchedule, scheduledPrice } from "./price-schedule.js";
import { PriceScript, type PriceScriptDeps } from "./price-script.js";

export interface PriceSourceDeps {
  clock: Clock;
  logger: Pick<Logger, "debug" | "warn">;
  health: PriceScriptDeps["health"];
  onScriptFailure: () => void;
  /** The price script gets this environment, without the variables that hold secrets. */
  env: Readonly<Record<string, string | undefined>>;
}

/** Creates the source without running the script. Throws SettingsError. */
export function createPriceSource(
  settings: Pick<
    CoreSettings,
    "defaults" | "beaconPrice" | "beaconPriceTo" | "beaconPriceFrom" | "beaconPriceSchedule" | "beaconPriceScript"
  >,
  deps: PriceSourceDeps,
): PriceSource {
  const { beaconPrice, beaconPriceSchedule, beaconPriceScript } = settings;
  const { clock, logger, health, onScriptFailure: onFailure, env } = deps;
  const constant = parsePrice("--beacon-price", beaconPrice);
  for (const price of [beaconPrice, beaconPriceSchedule, settings.beaconPriceTo, settings.beaconPriceFrom])
    if (/(^|=)\s*\.\d/.test(price))
      logger.warn({ price }, "a price begins with a dot: a shell turns $1.20 into .20, so leave out the $");
  if (beaconPriceScript !== "")
    return new PriceScript({ path: beaconPriceScript, env: withoutSecrets(env), clock, health, onFailure });
  if (beaconPriceSchedule === "")
    return { ...scheduledPrice({ spans: [] }, constant, clock), isDefault: settings.defaults.has("beacon-price") };
  const { oneMinuteGap: missed, ...schedule } = parsePriceSchedule(beaconPriceSchedule);
  logger.debug(
    { schedule: beaconPriceSchedule, outside: schedule.gaps, constant: beaconPrice },
    "using prices by time of day (UTC), and the constant price at other times",
  );
  if (missed !== undefined)
    logger.warn({ missed }, "the price schedule has a one-minute gap: the end time of a range is exclusive");
  return scheduledPrice(schedule, constant, clock);
}

function withoutSecrets(env: PriceSourceDeps["env"]): Record<string, string | undefined> {
  return Object.fromEntries(Object.entries(env).filter(([name]) => !SECRET_VARIABLES.has(name)));
}
