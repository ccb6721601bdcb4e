/**
 * Reads the files, keys and prices that the settings refer to. This happens before anything is written to disk, so that
 * a wrong setting leaves nothing behind.
 */
import { createHash } from "node:crypto";
import type { Logger } from "pino";
import { MAX_CAPABILITIES } from "../beacon/records/codecs/beacon-codec.js";
import { NAME_RULE } from "../beacon/records/record.js";
import type { Runtime } from "../runtime/runtime.js";
import { errorMessage } from "../runtime/error-message.js";
import { type ProbeSecretFile, readProbeSecretFile, readOperatorKeys } from "../runtime/settings/key-files.js";
import { SettingsError, type CoreSettings } from "../runtime/settings/settings.js";
import type { Agents } from "./self/agents.js";
import { capabilityNameError } from "./measure/capabilities.js";
import type { PriceSource } from "./measure/price.js";
import { createPriceSource } from "./measure/price-source.js";
import { parseTariff, type Tariff } from "./measure/tariff.js";
import { checkAllowList, checkNamedFiles } from "./named-files.js";
import type { Self } from "./self/self.js";
import { quoteForShell } from "../base/text/shell-word.js";

export interface KeysAndPrices extends Tariff {
  /** The public keys that may sign an allow-list. */
  operatorKeys: ReadonlySet<string>;
  /**
   * All nodes share this secret for their probes. If it is undefined, each pair of nodes derives its probe key from
   * their own key pairs alone.
   */
  probeKey: Uint8Array | undefined;
  price: PriceSource;
}

/** core.ts gives this context to every part of the sidecar. */
export interface SidecarContext {
  settings: CoreSettings;
  inputs: KeysAndPrices;
  runtime: Runtime;
  agents: Agents;
  self: Self;
}

/** Throws SettingsError. */
export function readKeysAndPrices(
  settings: CoreSettings,
  { metrics, logger, clock }: Runtime,
  { consulHealth }: Agents,
): KeysAndPrices {
  const { capabilities, nodeName, defaults } = settings;
  if (capabilities.length > MAX_CAPABILITIES)
    throw new SettingsError("--capability", `has ${capabilities.length} names. The limit is ${MAX_CAPABILITIES}`);
  for (const name of capabilities) {
    const problem = capabilityNameError(name);
    if (problem !== undefined) throw new SettingsError("--capability", problem);
  }
  if (!defaults.has("node-name") && !NAME_RULE.test(nodeName))
    throw new SettingsError(
      "--node-name",
      `${JSON.stringify(nodeName)} is not a name: use letters, digits, ., _ and -`,
    );
  checkNamedFiles(settings, process.env["PATH"] ?? "");
  const operatorKeys = readOperatorKeys(settings.operatorKeys);
  checkAllowList(settings.allowListFile, operatorKeys);
  return {
    operatorKeys,
    probeKey: readProbeKey(settings.probeKeyFile, logger),
    ...parseTariff(settings),
    price: createPriceSource(settings, {
      clock,
      logger,
      health: consulHealth.health("price script"),
      onScriptFailure: () => metrics.priceScriptFailures.inc(),
      env: process.env,
    }),
  };
}

/** Reads the shared probe key. It logs the key's hash, because nodes with different keys cannot measure their link. */
function readProbeKey(path: string, logger: Logger): Uint8Array | undefined {
  if (path === "") return undefined;
  let file: ProbeSecretFile;
  try {
    file = readProbeSecretFile(path);
  } catch (error) {
    throw new SettingsError("--probe-key-file", `${path} ${errorMessage(error)}`);
  }
  if (file.exposed)
    throw new SettingsError(
      "--probe-key-file",
      `${path} can be read by other users of the host: chmod 600 ${quoteForShell(path)}`,
    );
  const fields = { file: path, sha256: createHash("sha256").update(file.key).digest("hex").slice(0, 8) };
  logger.info(fields, "probing with a shared key, whose hash must be the same on all hosts");
  if (file.isNearlyHex)
    logger.warn(fields, "the key file looks like hex but has no hex: prefix, so its content is used as raw bytes");
  return file.key;
}
