/** Builds the feature with which plain sidecars report on the controllers, and on missing sidecars. */
import { undefinedOnError } from "../../agents/agent-error.js";
import type { Core, Feature } from "../../feature.js";
import { onTick } from "../../runtime/loops.js";
import { StoppedSidecars } from "../placement/install/stopped-sidecars.js";
import { CaRotation } from "./ca-rotation.js";
import { certificateNotice, readInstalledCertificates, readInstalledFile } from "./certificate-notice.js";
import { ClientLookup } from "./client-lookup.js";
import { IneligibleClients } from "./ineligible-clients.js";
import { LeaderWatch } from "./leader-watch.js";
import { createWatchdogMetrics } from "./metrics.js";
import { NewClients } from "./new-clients.js";
import { Watchdog } from "./watchdog.js";

export function createWatchdog({ agents, runtime, self, settings, watch }: Core): Feature {
  const { consul, nomad, consulHealth } = agents;
  const { clock, logger } = runtime;
  const metrics = createWatchdogMetrics(runtime.metrics.registry, settings);
  const leader = new LeaderWatch({ consul, clock, metrics });
  const stopped = new StoppedSidecars({ consul, nomad, clock });
  const newClients = new NewClients({ consul, nomad, clock, lookup: new ClientLookup(nomad) });
  const ineligibleClients = new IneligibleClients({ consul, clock, lookup: new ClientLookup(nomad) });
  const certificates = readInstalledCertificates(process.env);
  const rotation = new CaRotation({ consul, clock, cas: readInstalledFile(process.env, "CONSUL_CACERT") });
  const watchdog = new Watchdog({
    self,
    peerRecords: watch.peerRecords,
    leader,
    stopped,
    newClients,
    ineligibleClients,
    certificateNotice: async (signal) => {
      await rotation.update(signal).catch((err: unknown) => logger.debug({ err }, "could not read the Connect CA"));
      return certificateNotice(certificates.concat(rotation.crossSigned ?? []), clock.nowMs());
    },
  });
  // The core reports a token that may not read KV.
  const check = (signal: AbortSignal) => undefinedOnError("permission", watchdog.check(signal));
  return {
    loops: {
      watchdog: onTick(clock, () => watchdog.intervalMs, check, consulHealth.health("consul watchdog")),
      "missing sidecars": onTick(
        clock,
        () => watchdog.intervalMs,
        (signal) => watchdog.checkClients(signal),
        {
          // A cluster need not have Nomad, and the core reports a Nomad client that is down.
          onResult: (error) => error && logger.debug({ err: error }, "could not check for missing sidecars"),
        },
      ),
    },
    publishes: { stateFields: () => watchdog.stateFields() },
  };
}
