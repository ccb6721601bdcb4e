/**
 * This sidecar as a member of a federation of clusters (--beacon-endpoint), put together. The
 * connection is opened again after a failure, and never delays local work.
 */
import type { NodeView } from "../../beacon/trust/node-view.js";
import { every } from "../../runtime/loops.js";
import type { SidecarContext } from "../../sidecar/inputs.js";
import type { Attestor } from "../../sidecar/view/attestor.js";
import { connectionTo, reachability } from "./endpoint.js";
import { Federation } from "./federation.js";

/** `url`: the endpoint; undefined if none is set. */
export function createMembership(deps: SidecarContext & { url: URL | undefined; attestor: Attestor }) {
  const { url, runtime: base, agents } = deps;
  const { clock, metrics, backoff } = base;
  metrics.beaconConfigured.set(url !== undefined);
  metrics.beaconConnected.set(false);
  metrics.setFederatedNodes(0);
  if (url === undefined) return { state: () => undefined, views: () => [], loops: {} };
  const federation = url.protocol.startsWith("grpc") ? new Federation(deps) : undefined;
  const health = agents.consulHealth.health("beacon endpoint");
  const own = backoff();
  const connected = () => {
    metrics.beaconConnected.set(true);
    health.up();
    own.reset();
  };
  const ended = (error: unknown) => {
    if (error === undefined) return;
    metrics.beaconConnected.set(false);
    health.down(error);
  };
  const session = (until: AbortSignal) =>
    federation?.session(url, until, connected) ?? reachability(url, clock, until, connected);
  return {
    state: () => connectionTo(health),
    /** Nodes of other clusters, without those whose names are in `local`. */
    views: (local: readonly NodeView[]) => federation?.views(local) ?? [],
    loops: { federation: every(clock, 0, session, { backoff: own, onResult: ended }) },
  };
}
