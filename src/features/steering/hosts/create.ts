/** Builds the feature with which plain sidecars test the hosts of the policies' targets. */
import { undefinedOnError } from "../../../agents/agent-error.js";
import type { Core, Feature } from "../../../feature.js";
import { isLoopback } from "../../../runtime/loopback.js";
import { onTick } from "../../../runtime/loops.js";
import { staysOnThisHost } from "../../../sidecar/self/agent-faults/addresses.js";
import { testTcpPort } from "../../../sidecar/self/tcp-test.js";
import { Handshaker } from "./handshaker.js";

export function createHandshakes({ agents, runtime, self, settings, watch }: Core): Feature {
  if (!settings.probeScans) return { loops: {} };
  const { consul, consulHealth } = agents;
  const { clock, random } = runtime;
  // All members of a local cluster are on loopback. Elsewhere, such a handshake would measure the wrong host.
  const isOwnAddress = async (address: string) =>
    isLoopback(address) ? !isLoopback(self.node?.address ?? "") : staysOnThisHost(address);
  const handshaker = new Handshaker({
    consul,
    clock,
    random,
    self,
    peerRecords: watch.peerRecords,
    test: async (endpoint, signal) =>
      (await isOwnAddress(endpoint.address))
        ? { result: "refused" }
        : testTcpPort(endpoint, { signal, source: consulHealth.bindAddress }),
  });
  // A token that may not read KV is ignored here, because the sidecar's core already reports it.
  const follow = (signal: AbortSignal) => undefinedOnError("permission", handshaker.followList(signal));
  return {
    loops: {
      handshakes: onTick(clock, () => handshaker.readIntervalMs, follow, consulHealth.health("consul target hosts")),
    },
    publishes: { stateFields: () => ({ offersHandshakes: true, handshakes: handshaker.reports() }) },
  };
}
