/**
 * Imitates hundreds of sidecars in the test's process, on the real clock and against a real Consul. The product's
 * RecordWrites decides what each writes, and when. Their measurements are made up, and they read nothing.
 */
import { once, setMaxListeners } from "node:events";
import { Agent, type IncomingMessage, request } from "node:http";
import { text } from "node:stream/consumers";
import type { ConsulApi, ServiceRegistration } from "../../src/agents/consul/api.js";
import { type ConsulConnection, connectConsul } from "../../src/agents/consul/connect.js";
import { consulSettingsFrom } from "../../src/agents/consul/settings.js";
import type { LinkFault } from "../../src/beacon/records/record.js";
import { systemClock as clock } from "../../src/runtime/clock.js";
import { Backoff } from "../../src/runtime/limits/backoff.js";
import { every } from "../../src/runtime/loops.js";
import { DEFAULT_PEER_COUNT } from "../../src/sidecar/probe/peers/choose-peers.js";
import { RecordWrites } from "../../src/sidecar/publish/record-writes.js";
import { type Cadence, DEFAULT_LIMITS } from "../../src/sidecar/self/cadence.js";
import { loadSelf } from "../../src/sidecar/self/self.js";
import type { Host } from "./lab.js";
import { silentLogger as logger } from "./loggers.js";
import { observation } from "./observers.js";
import { seededRandom } from "./seeded-random.js";
import { tempDir } from "./temp-dir.js";
import { deferredSigner } from "./wired-sidecar.js";

/** A beacon's loss covers this many probes of each link. */
const PROBES_PER_LINK = 30;
/** An end signs a lossy link's fault at a random time in this span after the loss began. */
const DETECTION_MS = { earliest: 15_000, latest: 60_000 };
const nothing = (): void => {};
const done = async (): Promise<void> => {};

/** The Consul server needs these settings, because the imitated sidecars connect to it directly. */
export const SERVER_SETTINGS = { client_addr: "0.0.0.0", limits: { http_max_conns_per_client: 1_000 } };

/** A zone's imitated sidecars connect from its hosts, and so share their network. */
export interface ImitatedZone {
  hosts: readonly Host[];
  sidecars: number;
}

export class ImitatedSidecars {
  /** Each registration so far, with the Unix time at which Consul confirmed it. */
  readonly registrations: { node: string; atMs: number }[] = [];
  /** The round-trip loss (0..1) on each link between two zones, and the Unix time when it began. */
  loss: { ratio: number; sinceMs: number } | undefined;
  readonly #random = seededRandom(1);
  readonly #running = new AbortController();
  readonly #loops: Promise<void>[] = [];
  readonly #connections: ConsulConnection[] = [];

  /** All sidecars use `cadence`, which a test can replace at any time. */
  constructor(public cadence: Cadence) {
    setMaxListeners(0, this.#running.signal);
  }

  /** Starts the sidecars within one publish interval, so that their writes are as spread as in an old cluster. */
  async start(server: Host, zones: readonly ImitatedZone[]): Promise<void> {
    const total = zones.reduce((sum, { sidecars }) => sum + sidecars, 0);
    for (const { hosts, sidecars } of zones)
      for (const [index, host] of hosts.entries()) {
        const address = await host.space.forward(8500, server.address);
        const consul = connectConsul(consulSettingsFrom({ CONSUL_HTTP_ADDR: address }));
        this.#connections.push(consul);
        for (let i = index; i < sidecars; i += hosts.length)
          this.#loops.push(this.#run(this.#loops.length + 1, host, consul, address, 1 - sidecars / total));
      }
  }

  async stop(): Promise<void> {
    this.#running.abort();
    await Promise.all(this.#loops);
    for (const connection of this.#connections) connection.close();
  }

  /** `address` leads from the host to the server. `remoteShare` (0..1) is the share of all sidecars that are in other zones. */
  async #run(number: number, host: Host, consul: ConsulApi, address: string, remoteShare: number): Promise<void> {
    const { signal } = this.#running;
    const random = this.#random;
    await clock.sleep(random() * this.cadence.publishIntervalMs, signal);
    const nodeId = `00000000-0000-4000-8000-${String(number).padStart(12, "0")}`;
    const node = { node: `imitated-${number}`, nodeId, datacenter: "dc1", address: host.address };
    const self = loadSelf({ stateDir: tempDir("ibrl-imitated-"), ...DEFAULT_LIMITS }, { logger });
    self.membership = { state: "joined", node, memberAddress: node.address };
    // Like a node's agent, this keeps its own connection to the server, on which a lost packet delays no other node.
    const connection = new Agent({ keepAlive: true });
    const registerService = async ({ id, name, port, tags, meta, check }: ServiceRegistration) => {
      await put(connection, `http://${address}/v1/catalog/register`, {
        ID: nodeId,
        Node: node.node,
        Address: node.address,
        Service: { ID: id, Service: name, Port: port, Tags: tags, Meta: meta },
        Check: { CheckID: check.id, Name: check.name, Notes: check.notes, ServiceID: id, Status: "passing" },
      });
      this.registrations.push({ node: node.node, atMs: clock.nowMs() });
    };
    const writes = new RecordWrites({
      clock,
      random,
      backoff: () => new Backoff(random),
      consul: { ...consul, registerService, passTtl: done, updateTtl: done, fireEvent: done, members: async () => [] },
      self,
      pin: { publish: async () => undefined },
      pins: { setOwnPin: nothing },
      diagnosis: { current: undefined },
      limits: DEFAULT_LIMITS,
      observer: { startupDelayed: nothing, wrote: nothing, eventTooLarge: nothing },
      grpcPort: () => 9,
    });
    const signer = deferredSigner(self, clock);
    const measure = this.#measurer(remoteShare);
    const publish = () => {
      const { links, lossRatio } = measure();
      self.cadence = this.cadence;
      self.newest = signer.sign(node, { capabilities: [], lossRatio }, this.cadence.validityMs, { links });
      writes.offer(self.newest, signal);
    };
    await every(clock, DEFAULT_LIMITS.measureIntervalMs, publish)(signal);
    await writes.idle();
    connection.destroy();
  }

  /** Returns a function that makes up one node's link reports, and the loss of its beacon. */
  #measurer(remoteShare: number) {
    const random = this.#random;
    const peers = Array.from({ length: DEFAULT_PEER_COUNT }, (_, i) => ({
      report: observation(i + 1),
      isRemote: random() < remoteShare,
      detectedAfterMs: DETECTION_MS.earliest + random() * (DETECTION_MS.latest - DETECTION_MS.earliest),
    }));
    const remoteProbes = PROBES_PER_LINK * peers.filter(({ isRemote }) => isRemote).length;
    return () => {
      const { ratio = 0, sinceMs = Infinity } = this.loss ?? {};
      const faults: LinkFault[] = [{ what: "loss", sinceMs, lossRatio: ratio }];
      const lost = Array.from({ length: remoteProbes }, random).filter((draw) => draw < ratio).length;
      return {
        lossRatio: lost / (PROBES_PER_LINK * peers.length),
        links: peers.map(({ report, isRemote, detectedAfterMs }) =>
          isRemote && clock.nowMs() > sinceMs + detectedAfterMs ? { ...report, faults } : report,
        ),
      };
    };
  }
}

async function put(agent: Agent, url: string, body: object): Promise<void> {
  const sent = request(url, { method: "PUT", agent }).end(JSON.stringify(body));
  const [response] = (await once(sent, "response")) as [IncomingMessage];
  const answer = await text(response);
  if (response.statusCode !== 200) throw new Error(`${url}: ${answer}`);
}
