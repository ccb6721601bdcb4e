/**
 * Tests the RPC ports of Consul's or Nomad's servers while the local agent cannot reach them, so that the operator
 * learns which port is closed. At rest it sends nothing.
 */
import type { Logger } from "pino";
import { endpointText, tcpFailureText } from "../../beacon/diagnosis/summary/servers.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import { TCP_FAILURES, type UnreachedServer } from "../../beacon/records/codecs/link-codec.js";
import type { Clock } from "../../runtime/clock.js";
import type { TcpResult } from "./tcp-test.js";

export type ServerPort = Pick<UnreachedServer, "address" | "port"> & { name?: string };

export interface ServerPortsDeps {
  service: "Consul" | "Nomad";
  clock: Clock;
  random: () => number;
  logger: Pick<Logger, "error" | "info">;
  /** Returns since when the agent has lacked its servers, in Unix milliseconds, or undefined if it has them. */
  lostSinceMs: () => number | undefined;
  /** Returns the servers that should be reachable. It must not reject. */
  servers: (signal: AbortSignal) => Promise<readonly ServerPort[]>;
  test: (server: ServerPort, signal: AbortSignal) => Promise<TcpResult>;
  /** Returns the node that advertises this failing address in place of one that works. It must not reject. */
  advertiserOf?: (server: ServerPort, signal: AbortSignal) => Promise<string | undefined>;
}

const TEST_INTERVAL_MS = 30_000;
/** An election is over within this time, and gossip has reported a server that died. */
const MIN_OUTAGE_MS = 10_000;
const MAX_SERVERS = 9;

export class ServerPorts {
  #unreached: (UnreachedServer & { name?: string }) | undefined;

  constructor(private readonly deps: ServerPortsDeps) {}

  /** Returns one of the servers if the agent lacks them and none of their ports is open. */
  get unreached(): (UnreachedServer & { name?: string }) | undefined {
    return this.deps.lostSinceMs() === this.#unreached?.sinceMs ? this.#unreached : undefined;
  }

  /** Runs until the signal aborts. Its phase is random, because all nodes can lose their servers at once. */
  async run(signal: AbortSignal): Promise<void> {
    const { clock, random } = this.deps;
    await clock.sleep(random() * TEST_INTERVAL_MS, signal);
    while (!signal.aborted) {
      await this.#testAll(signal);
      await clock.sleep(TEST_INTERVAL_MS, signal);
    }
  }

  async #testAll(signal: AbortSignal): Promise<void> {
    const { service, clock, logger, lostSinceMs, servers, test } = this.deps;
    const sinceMs = lostSinceMs();
    const isDue = sinceMs !== undefined && clock.nowMs() - sinceMs >= MIN_OUTAGE_MS;
    const tried = isDue ? (await servers(signal)).slice(0, MAX_SERVERS) : [];
    const results = await Promise.all(tried.map((server) => test(server, signal)));
    if (signal.aborted) return;
    const failed = tried
      .flatMap((server, i) =>
        TCP_FAILURES.filter((one) => one === results[i]).map((failure) => ({ failure, ...server })),
      )
      .sort((a, b) => endpointText(a).localeCompare(endpointText(b)));
    const [before, [first]] = [this.#unreached, failed];
    const isCutOff = isDue && first !== undefined && failed.length === tried.length;
    const advertiser = isCutOff ? await this.deps.advertiserOf?.(first, signal) : undefined;
    this.#unreached = isCutOff ? omitUndefined({ sinceMs, advertiser, ...first }) : undefined;
    if (isCutOff && before?.sinceMs !== sinceMs) {
      const ports = failed.map((one) =>
        omitUndefined({ server: one.name, address: endpointText(one), problem: tcpFailureText(one.failure) }),
      );
      logger.error(
        { service, servers: ports, advertiser },
        failed.every(({ failure }) => failure === "refused")
          ? "cannot reach the RPC port of any server: the servers may be down"
          : "cannot reach the RPC port of any server: look at the firewalls",
      );
    }
    if (before !== undefined && (!isDue || failed.length < tried.length))
      logger.info({ service }, "a server's RPC port can be reached again");
  }
}
