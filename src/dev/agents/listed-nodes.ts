/** Waits until a sidecar of the local cluster lists what the user's next command needs. */
import { STATE, verifyStatement } from "../../beacon/records/envelope.js";
import { waitFor } from "./readiness.js";
import type { LocalCluster } from "../local-cluster.js";
import type { Progress } from "../progress.js";

/** The first node must list all sidecars within this time. */
const ALL_NODES_LISTED_TIMEOUT_MS = 60_000;
/** After this time, the table is printed even if some nodes have no measurements yet. */
const MEASUREMENT_TIMEOUT_MS = 20_000;
/** After this time, Nomad is announced even if some nodes do not list their clients yet. */
const NOMAD_CLIENTS_TIMEOUT_MS = 30_000;

interface ListedNode {
  node: { name: string };
  alive?: boolean;
  beacon?: { latency_ms?: number; jitter_ms?: number; node_capabilities?: string[] };
  sealed_state?: string;
}

/**
 * Waits until the first node lists the latency and jitter of every node, so that the first table is not empty. This
 * usually takes about 10 s.
 */
export async function waitForMeasurements(
  cluster: LocalCluster,
  progress: Progress,
  signal: AbortSignal,
): Promise<void> {
  const wanted = cluster.nodes.filter(({ sidecar }) => sidecar !== null).length;
  const step = progress.step("Measuring the network");
  const deadlineMs = performance.now() + (wanted < 2 ? 0 : MEASUREMENT_TIMEOUT_MS); // A single node has no links.
  let measured = 0;
  try {
    await waitFor(
      `values of ${wanted} nodes`,
      async (attempt) => {
        const listed = await listedNodes(cluster, attempt);
        measured = listed.filter(
          ({ beacon }) => beacon?.latency_ms !== undefined && beacon.jitter_ms !== undefined,
        ).length;
        step.update(`${measured} of ${wanted} nodes`);
        return measured >= wanted || (listed.length >= wanted && performance.now() >= deadlineMs) || undefined;
      },
      { timeoutMs: ALL_NODES_LISTED_TIMEOUT_MS, signal },
    );
    step.done(wanted === 1 ? "A single sidecar has no link to measure" : `${measured} of ${wanted} nodes measured`);
  } catch (error) {
    step.fail();
    throw error;
  }
}

/**
 * Waits until the nodes are listed with their Nomad clients, without which `cluster spawn` refuses them. A sidecar
 * notices its client only at its next measurement. Rejects only with the signal's reason.
 */
export async function waitForNomadClients(cluster: LocalCluster, signal?: AbortSignal): Promise<void> {
  const areListed = async (attempt: AbortSignal) => {
    const usable = new Set((await listedNodes(cluster, attempt)).filter(hasNomadClient).map(({ node }) => node.name));
    const wanted = cluster.nodes.filter(({ sidecar, nomad }) => sidecar?.running === true && nomad?.running === true);
    return wanted.every(({ name }) => usable.has(name)) || undefined;
  };
  await waitFor("Nomad's clients", areListed, { timeoutMs: NOMAD_CLIENTS_TIMEOUT_MS, signal }).catch(() =>
    signal?.throwIfAborted(),
  );
}

/** The drivers are in the beacon, and the client's ID is in the state. The two are published separately. */
function hasNomadClient({ beacon, sealed_state: sealed = "" }: ListedNode): boolean {
  const state = verifyStatement(STATE, Buffer.from(sealed, "base64"));
  return (
    state.ok &&
    state.signed.record.nomadNodeId !== undefined &&
    beacon?.node_capabilities?.includes("raw_exec") === true
  );
}

/** Returns the live nodes that have a beacon, as the first running sidecar lists them. */
async function listedNodes(cluster: LocalCluster, signal: AbortSignal): Promise<ListedNode[]> {
  const sidecar = cluster.nodes.find((node) => node.sidecar?.running)?.sidecar;
  const listing = await sidecar?.getJson<{ response: { states?: ListedNode[] } }>("/list", signal);
  return (listing?.response.states ?? []).filter(({ beacon, alive }) => alive !== false && beacon !== undefined);
}
