/**
 * Learns from the callers' states which of this client's ports they reach, and keeps that on disk. The callers cannot
 * remember it: they restart, and are replaced every half hour in a large cluster.
 */
import { join } from "node:path";
import type { Logger } from "pino";
import { trueOrAbsent } from "../../base/fields.js";
import * as json from "../../base/json/json-fields.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import { calledAccessOf } from "../../beacon/diagnosis/reach/access.js";
import type { PortOffer } from "../../beacon/records/codecs/reach-codec.js";
import type { NodeState } from "../../beacon/records/record.js";
import type { Clock } from "../../runtime/clock.js";
import { errorMessage } from "../../runtime/error-message.js";
import { readDocument, writeDocument } from "../../sidecar/disk/atomic-file.js";
import type { OfferedPorts } from "./offered-ports.js";

export const REACH_FILE = "reach.json";

const memoryTable = json.object({
  reached: json.validItems(json.object({ address: json.text, port: json.integer(1, 65_535) })),
  containersClosedSinceMs: json.optional(json.time),
  failedBehindFirewall: trueOrAbsent,
});
type Memory = ReturnType<typeof memoryTable.read>;

export type CallerState = Pick<NodeState, "node" | "portOffer" | "portTests">;

export interface OwnResultsDeps {
  clock: Pick<Clock, "nowMs" | "monoMs">;
  logger: Pick<Logger, "warn">;
  stateDir: string;
  node: () => string;
  ports: Pick<OfferedPorts, "offer" | "containerPorts">;
  /** Returns the states of this node's callers as they were last read. */
  callers: () => readonly CallerState[];
  /** Reads the states of these nodes again. Rejects with ConsulError. */
  reread: (nodes: readonly string[], signal: AbortSignal) => Promise<unknown>;
}

/** After a change of the offer, the callers are read at these ages until each port has a result. */
const READ_AGES_MS = [30_000, 90_000, 210_000, 450_000];
const MIN_READ_INTERVAL_MS = 15_000;

const portsOf = ({ hostPort, containerPorts = [] }: PortOffer): number[] =>
  hostPort === undefined ? [...containerPorts] : [hostPort, ...containerPorts];

export class OwnResults {
  #memory: Memory = { reached: [] };
  #last: PortOffer | undefined;
  #changedAtMs = 0;
  #readAtMs = -Infinity;

  constructor(private readonly deps: OwnResultsDeps) {}

  /** Throws StateError if the file cannot be read. An invalid file counts as empty. */
  load(): void {
    this.#memory = readDocument(join(this.deps.stateDir, REACH_FILE), memoryTable) ?? this.#memory;
  }

  /** Returns the offer to sign. */
  offer(): PortOffer | undefined {
    const offer = this.deps.ports.offer();
    if (offer === undefined) return undefined;
    const { reached, ...closed } = this.#memory;
    const ports = portsOf(offer).filter((port) =>
      reached.some((one) => one.address === offer.address && one.port === port),
    );
    return omitUndefined({ ...offer, ...closed, reachedPorts: ports.length === 0 ? undefined : ports });
  }

  /**
   * At rest this reads nothing: the core rereads the callers that report an unexpected failure. In a large cluster it
   * notices them late, so they are also read when a container leaves the offer, which is the last chance to learn its
   * result. Rejects with ConsulError.
   */
  async update(signal: AbortSignal): Promise<void> {
    const { clock, ports, callers, reread } = this.deps;
    const offer = ports.offer();
    if (offer === undefined) return;
    const last = this.#last ?? offer;
    const nowMs = clock.monoMs();
    const hasLostContainer = last.containerPorts?.some((port) => !offer.containerPorts?.includes(port)) === true;
    const isDue = READ_AGES_MS.some((ms) => this.#readAtMs < this.#changedAtMs + ms && this.#changedAtMs + ms <= nowMs);
    if ((hasLostContainer || (isDue && this.#lacksResult(offer))) && nowMs - this.#readAtMs >= MIN_READ_INTERVAL_MS) {
      this.#readAtMs = nowMs;
      await reread(
        callers().map(({ node }) => node),
        signal,
      );
    }
    if (hasLostContainer) this.#learn(last);
    this.#learn(offer);
    if (this.#last?.address !== offer.address || portsOf(last).join() !== portsOf(offer).join())
      this.#changedAtMs = nowMs;
    this.#last = offer;
  }

  #resultsOf(portOffer: PortOffer) {
    return calledAccessOf({ node: this.deps.node(), portOffer }, this.deps.callers());
  }

  #lacksResult(offer: PortOffer): boolean {
    const results = this.#resultsOf(offer);
    return [offer.hostPort, offer.containerPorts?.[0]].some((port) => port !== undefined && !results.has(port));
  }

  #learn(offer: PortOffer): void {
    const { address, hostPort, containerPorts = [] } = offer;
    const results = this.#resultsOf(offer);
    const before = this.#memory;
    // A container that restarts leaves the offer for a moment, and keeps its port.
    const kept = new Set([hostPort, ...this.deps.ports.containerPorts()]);
    const earlier = before.reached.filter((one) => one.address === address).map(({ port }) => port);
    const open = portsOf(offer).filter((port) => results.get(port) === "open");
    const reached = [...new Set([...earlier, ...open])]
      .filter((port) => kept.has(port))
      .map((port) => ({ address, port }));

    let { containersClosedSinceMs, failedBehindFirewall } = before;
    const ofContainers = containerPorts.map((port) => results.get(port));
    const ofHost = hostPort === undefined ? undefined : results.get(hostPort);
    if (ofContainers.includes("open")) containersClosedSinceMs = failedBehindFirewall = undefined;
    else if (ofContainers.length > 0 && !ofContainers.includes(undefined)) {
      containersClosedSinceMs ??= Math.round(this.deps.clock.nowMs());
      if (ofHost !== undefined) failedBehindFirewall = ofHost === "closed" || undefined;
    }

    this.#memory = omitUndefined({ reached, containersClosedSinceMs, failedBehindFirewall });
    if (JSON.stringify(before) !== JSON.stringify(this.#memory)) this.#save();
  }

  #save(): void {
    const { stateDir, logger } = this.deps;
    try {
      writeDocument(join(stateDir, REACH_FILE), this.#memory);
    } catch (error) {
      logger.warn({ error: errorMessage(error) }, "cannot save which ports the peers have reached");
    }
  }
}
