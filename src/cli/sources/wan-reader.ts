/**
 * Reads several datacenters side by side, for `--datacenter all` or a list. Every call goes to the one Consul agent,
 * whose servers forward it through the WAN.
 */
import { ConsulError, type ConsulWan, type ServerCoordinates } from "../../agents/consul/api.js";
import { filteredByAclError } from "../../agents/consul/complete-read.js";
import type { NodeView } from "../../beacon/trust/node-view.js";
import { childController } from "../../runtime/child-signal.js";
import { estimateRttUs, median } from "../../sidecar/measure/coordinates.js";
import { CommandError } from "../command/command-error.js";
import { printable } from "../terminal/printable.js";

/** A read takes several calls in a row, so the timeout of a single call does not bound it. */
const DATACENTER_TIMEOUT_MS = 20_000;

export interface MissingDatacenter {
  name: string;
  status: "slow" | "denied" | "unreachable";
  detail: string;
}

export interface Wan<T = unknown> {
  /** The origin is the Consul agent's datacenter, even if that was not asked for. */
  origin: string;
  /** Estimates the round-trip time between the servers of two datacenters. */
  distanceUs: (from: string, to: string) => number | undefined;
  /** Both lists have the nearest datacenter first. */
  datacenters: (T & { name: string })[];
  missing: MissingDatacenter[];
}

type DatacenterReader<T> = (datacenter: string, signal: AbortSignal) => Promise<T>;

/**
 * Reads the datacenters that the value of --datacenter names. Rejects with ConsulError if Consul cannot list them, and
 * with CommandError if none of them is known or can be read.
 */
export async function readWan<T extends { nodes: readonly NodeView[] }>(
  consul: ConsulWan,
  wanted: string,
  read: DatacenterReader<T>,
  signal?: AbortSignal,
): Promise<Wan<T>> {
  const [known, coordinates] = await Promise.all([
    consul.datacenters({ signal }),
    consul.serverCoordinates({ signal }),
  ]);
  const { chosen, unknown } = chooseDatacenters(wanted, known);
  const results = await Promise.all(chosen.map((name) => readOne(name, read, signal)));
  const datacenters = results.flatMap(({ found }) => (found === undefined ? [] : [found]));
  const missing = [...results.flatMap(({ failure }) => failure ?? []), ...unknown];
  if (datacenters.length === 0) throw new CommandError("no-datacenter", missing.map(missingText).join("\n"));
  return { origin: known[0] ?? "", distanceUs: (from, to) => distanceUs(coordinates, from, to), datacenters, missing };
}

/**
 * Returns the chosen names in the order of `known`. An unknown name counts as unreachable, because Consul forgets a lost
 * datacenter when its own servers restart. Throws CommandError if no name is known.
 */
export function chooseDatacenters(wanted: string, known: readonly string[]) {
  // Consul converts the name of a datacenter to lower case.
  const names = new Set(wanted.toLowerCase().match(/[^,\s]+/g));
  const chosen = known.filter((name) => names.has("all") || names.has(name));
  const detailOf = (name: string) => `Consul knows no datacenter ${JSON.stringify(name)}. Known: ${known.join(", ")}`;
  if (chosen.length === 0) throw new CommandError("unknown-datacenter", `${detailOf(wanted)}.`);
  const unknown = [...names]
    .filter((name) => name !== "all" && !known.includes(name))
    .map((name): MissingDatacenter => ({ name, status: "unreachable", detail: detailOf(name) }));
  return { chosen, unknown };
}

async function readOne<T extends { nodes: readonly NodeView[] }>(
  name: string,
  read: DatacenterReader<T>,
  signal: AbortSignal | undefined,
): Promise<{ found?: T & { name: string }; failure?: MissingDatacenter }> {
  const reading = childController(signal, DATACENTER_TIMEOUT_MS);
  try {
    const found = await read(name, reading.signal);
    // A catalog has at least its servers, and older Consul versions filter a list without saying so.
    if (found.nodes.length === 0) throw filteredByAclError("catalog.nodes", "node:read");
    return { found: { name, ...found } };
  } catch (error) {
    if (signal?.aborted === true || !(error instanceof ConsulError)) throw error;
    const isSlow = reading.signal.aborted || error.code === "timeout";
    const status = isSlow ? "slow" : error.code === "permission" ? "denied" : "unreachable";
    return { failure: { name, status, detail: error.message } };
  } finally {
    reading.abort();
  }
}

export function missingText({ name, status, detail }: MissingDatacenter): string {
  const look = "Run `consul members -wan` on a Consul server.";
  const texts = {
    slow: `${name} did not answer in time, so it is slow or unreachable. ${look}`,
    denied: `${name} denied the read (${detail}). Use a global token with the role \`reader\`.`,
    unreachable: `${name} is unreachable (${detail}). ${look}`,
  };
  return printable(texts[status]);
}

/** Returns the median over all pairs of servers. Coordinates of different network areas cannot be compared. */
function distanceUs(coordinates: readonly ServerCoordinates[], from: string, to: string): number | undefined {
  if (from === to) return 0;
  const serversOf = (name: string) =>
    coordinates
      .filter(({ datacenter }) => datacenter === name)
      .flatMap(({ area, servers }) => servers.map((server) => ({ area, ...server })));
  const estimatesUs = serversOf(from).flatMap((a) =>
    serversOf(to).flatMap((b) => (a.area === b.area ? (estimateRttUs(a, b) ?? []) : [])),
  );
  const medianUs = median(estimatesUs);
  return medianUs === undefined ? undefined : Math.round(medianUs);
}
