/** Builds the feature with which a sidecar offers its client's ports, and calls those of its peers. */
import { undefinedOnError } from "../../agents/agent-error.js";
import type { NodeAllocation } from "../../agents/nomad/api.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import type { Core, Feature } from "../../feature.js";
import { isLoopback } from "../../runtime/loopback.js";
import { onTick } from "../../runtime/loops.js";
import type { FeatureReader } from "../../sidecar/measure/local-node-reader.js";
import { staysOnThisHost } from "../../sidecar/self/agent-faults/addresses.js";
import { kindOfAddress } from "./address-guard.js";
import { type CalledPeer, Caller, ROUND_MS } from "./caller.js";
import { dial, greetingOf } from "./greeting.js";
import { Listener } from "./listener.js";
import { OfferedPorts } from "./offered-ports.js";
import { OwnResults } from "./own-results.js";

/** Throws StateError. */
export function createReach({ agents, runtime, self, settings, watch, probe }: Core): Feature {
  if (!settings.probeScans || settings.probeBind === null) return { loops: {} };
  const { clock, logger } = runtime;
  const { peerRecords } = watch;
  const node = () => self.nodeRef?.node ?? "";
  // All nodes of a local cluster are on loopback, which is a wrong address anywhere else.
  const isLocalCluster = () => isLoopback(self.node?.address ?? "localhost");
  // The core reports a token that may not read KV.
  const reread = (nodes: readonly string[], signal: AbortSignal) =>
    undefinedOnError("permission", peerRecords.reread(nodes, signal));

  const listener = new Listener({ greeting: () => greetingOf(node(), ports.offer()), logger });
  const ports: OfferedPorts = new OfferedPorts({ clock, dial, listener, own: ownPort(process.env) });
  const callers = () => {
    const keys = new Set(probe.linkReports().flatMap(({ peerKey, incoming }) => (incoming ? peerKey : [])));
    return probe.peers().flatMap(({ key, record }) => (keys.has(key.hex) ? record : []));
  };
  const results = new OwnResults({ clock, logger, stateDir: settings.stateDir, node, ports, callers, reread });
  results.load();

  const peers = (): CalledPeer[] => {
    const links = probe.reach();
    return (isLocalCluster() ? [] : probe.peers()).flatMap(({ key, record: { node: name, portOffer: offer } }) => {
      const link = links.get(key.hex);
      if (link === undefined || offer === undefined) return [];
      return { node: name, offer, answersProbes: link.answeredAtMs !== undefined && link.silentSinceMs === undefined };
    });
  };
  const guard = { members: () => peerRecords.members, staysOnThisHost };
  const caller = new Caller({
    clock,
    dial,
    peers,
    reread,
    kindOfAddress: (peer, address) => kindOfAddress(peer, address, guard),
  });

  let known: readonly NodeAllocation[] = [];
  const read: FeatureReader = async (agent, allocations, _signal, client) => {
    if (client === undefined || agent === undefined || isLoopback(agent.address)) return {};
    // Nothing is placed during an outage of Nomad, but a list that the token may not see does go stale.
    known = allocations.value ?? (allocations.reason === "nomad-allocations-hidden" ? [] : known);
    const isFirst = ports.offer() === undefined;
    await ports.observe(client, known);
    // Without its containers, the first state after a restart would interrupt their finding.
    if (isFirst) await ports.checkContainers();
    return {};
  };
  const updateOffer = async (signal: AbortSignal) => {
    await ports.checkContainers();
    await results.update(signal);
  };
  const { consulHealth } = agents;
  return {
    loops: {
      "port offer": onTick(clock, settings.measureIntervalMs, updateOffer, consulHealth.health("consul port results")),
      "port calls": onTick(
        clock,
        ROUND_MS,
        (signal) => caller.round(signal),
        consulHealth.health("consul port offers"),
      ),
    },
    publishes: { read, stateFields: () => omitUndefined({ portOffer: results.offer(), portTests: caller.tests() }) },
    close: async () => listener.close(),
  };
}

/** Reads the port with the label `reach` in nomad/jobs/sidecar.nomad.hcl. */
function ownPort({ NOMAD_ALLOC_ID: allocationId, NOMAD_HOST_PORT_reach: given }: NodeJS.ProcessEnv) {
  const port = Number(given);
  return allocationId !== undefined && Number.isInteger(port) && port > 0 ? { allocationId, port } : undefined;
}
