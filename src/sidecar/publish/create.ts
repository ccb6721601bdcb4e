/** Builds the parts that measure this node, sign its records and write them to Consul and Nomad. */
import { holdsOn } from "../../agents/nomad/steering/stuck-job.js";
import { hostname } from "node:os";
import type { AgentSelf } from "../../agents/consul/api.js";
import { consulSettingsFrom } from "../../agents/consul/settings.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import { DISCARD_PORT } from "../../beacon/records/consul-documents.js";
import { every, type Loops, onTick, type Reconcilers } from "../../runtime/loops.js";
import { restoreIdentityFile } from "../disk/identity.js";
import { readOwnRotations, writeOwnRotations } from "../disk/rotation-files.js";
import { AddressWatch, isAgentOnThisHost } from "../probe/host-addresses.js";
import type { SidecarContext } from "../inputs.js";
import { LINUX, withSerialReads } from "../measure/counters/counter-reader.js";
import { OwnCauses, type OwnCausesDeps } from "../measure/counters/own-causes.js";
import { PortSpeeds } from "../measure/counters/port-speeds.js";
import { trySockets } from "../measure/counters/shortage-watch.js";
import { defaultHostPaths } from "../measure/host.js";
import { LocalNodeReader, type LocalNodeReaderDeps } from "../measure/local-node-reader.js";
import type { Probe } from "../probe/create.js";
import type { RecordContribution } from "./contribution.js";
import type { PublishTelemetry } from "./publish-telemetry.js";
import type { OwnDiagnosis } from "../view/own-diagnosis.js";
import type { WatchParts } from "../watch/create.js";
import { type FormerKeySource, KeyRecovery } from "./own-key/key-recovery.js";
import { KeyRotator } from "./own-key/key-rotator.js";
import { InvalidFaultFilter } from "./invalid-faults.js";
import { NodeMetadataWriter } from "./node-metadata.js";
import { OwnPin } from "./own-key/own-pin.js";
import { OwnTerms } from "./own-key/own-terms.js";
import { Publisher } from "./publisher.js";
import { type ContributedStateFields, RecordSigner } from "./record-signer.js";
import { RecordWrites } from "./record-writes.js";

/** Removing this node's records from Consul may take this long, which leaves time for the rest of the 10 s shutdown. */
const LEAVE_TIMEOUT_MS = 4_000;

export interface PublishingDeps {
  watch: WatchParts;
  probe: Probe;
  diagnosis: Pick<OwnDiagnosis, "current">;
  telemetry: PublishTelemetry;
  /** Returns the gRPC port if other nodes can reach it at this address, and otherwise 0. */
  grpcPort: (address: string) => number;
  contributions: readonly RecordContribution[];
  formerKey: FormerKeySource | undefined;
}

export interface Publishing {
  /**
   * Measures, signs and publishes once, so that the node has records before its HTTP and gRPC servers take requests.
   */
  publishFirst(signal: AbortSignal): Promise<void>;
  /** Removes what this node published. Never rejects. */
  leave(): Promise<void>;
  reconcilers: Reconcilers;
  loops: Loops;
}

/** A controller is no node, and so has nothing to publish. */
export const NO_PUBLISHING: Publishing = {
  publishFirst: async () => {},
  leave: async () => {},
  reconcilers: {},
  loops: {},
};

/** Publishing measures this host and signs through these members, which a simulation replaces. */
const THIS_HOST = {
  createCauses: (deps: OwnCausesDeps): Pick<OwnCauses, "fields"> => new OwnCauses(deps),
  createReader: (deps: LocalNodeReaderDeps): Pick<LocalNodeReader, "read"> => new LocalNodeReader(deps),
  createSigner: (...args: ConstructorParameters<typeof RecordSigner>) => new RecordSigner(...args),
};

export function createPublishing(
  { settings, inputs, runtime, agents, self }: SidecarContext,
  { watch, probe, diagnosis, telemetry, grpcPort, contributions, formerKey }: PublishingDeps,
  host = THIS_HOST,
): Publishing {
  const { price, prices } = inputs;
  const { clock, random, backoff, logger, version } = runtime;
  const { consul, nomad, consulHealth } = agents;
  const { measureIntervalMs } = settings;
  const reader = host.createReader({
    clock,
    random,
    logger,
    consul,
    price,
    nomad,
    usesTaskApi: settings.nomadEnv["NOMAD_ADDR"]?.startsWith("unix:") === true,
    hostname: hostname(),
    fallbackZone: settings.fallbackZone,
    hostPaths: defaultHostPaths(process.env["XDG_RUNTIME_DIR"], process.env["DOCKER_HOST"]),
    get extraCapabilities() {
      return [...settings.capabilities, ...contributions.flatMap(({ capabilities }) => capabilities ?? [])];
    },
    probeSummary: probe.summary,
    extraReaders: contributions.flatMap(({ read }) => read ?? []),
  });
  const recovery = new KeyRecovery({
    consul,
    logger,
    self,
    formerKey,
    stateDir: settings.stateDir,
    trustMode: settings.trustMode,
  });
  const pin = new OwnPin({
    consul,
    self,
    trust: watch.trust,
    terms: new OwnTerms({ consul, clock, self, isListed: watch.isListed, allowNameReuse: settings.allowNameReuse }),
    recoverKey: recovery.recoverKey,
    job: recovery.job,
  });
  const { address: consulAddress } = consulSettingsFrom({ ...settings.consulEnv, CONSUL_DATACENTER: undefined });
  const ownAddress = new AddressWatch(self.problems);
  const proofOf = (allocationId: string) => contributions.map((each) => each.proofOf?.(allocationId)).find(Boolean);
  const invalidFaults = new InvalidFaultFilter(logger);
  const speeds = new PortSpeeds(settings.stateDir, logger);
  const causes = host.createCauses({ kernel: withSerialReads(LINUX), clock, logger, speeds, trySockets });
  const networkFields = async (agent: AgentSelf | undefined): Promise<ContributedStateFields> => {
    await probe.bind();
    const probed = invalidFaults.filter(probe.stateFields());
    const own = await causes.fields({
      node: self.node?.node ?? settings.nodeName,
      address: self.memberAddress,
      gossipPort: agent?.gossipPort,
      links: probed.links ?? [],
      recentProbes: probe.recentProbes,
      refusedSends: probe.refusedSends,
      isReported: watch.peerRecords.faultReporters().length > 0,
    });
    return { ...probed, ...own };
  };
  const stateFields = async (agent: AgentSelf | undefined): Promise<ContributedStateFields> => ({
    ...(await networkFields(agent)),
    ...omitUndefined({ version, unreachedNomadServer: agents.serverPorts.nomad.unreached }),
    ...(consulHealth.hasLackedServers && { hasLackedServers: true }),
    ...agents.witness.stateFields(),
    ...watch.clockClaims.stateFields(),
    ...(Object.keys(prices).length > 0 && { prices }),
    ...Object.assign({}, ...contributions.map((each) => each.stateFields?.())),
  });
  const writes = new RecordWrites({
    clock,
    random,
    backoff,
    consul,
    self,
    pin,
    pins: watch.pins,
    diagnosis,
    grpcPort: (address) => grpcPort(address) || DISCARD_PORT,
    limits: settings,
    observer: telemetry,
  });
  const publisher = new Publisher({
    clock,
    consul,
    consulHealth,
    self,
    pin,
    reader,
    stateFields,
    signer: host.createSigner(self, clock, settings.beaconReputation, proofOf),
    writes,
    duplicates: watch.duplicates,
    registry: watch.registry,
    peerRecords: watch.peerRecords,
    limits: settings,
    observer: telemetry,
    standalone: { node: settings.nodeName, address: settings.advertiseAddr ?? "127.0.0.1" },
    advertiseAddr: settings.advertiseAddr,
    isConsulHere: (member) => isAgentOnThisHost(consulAddress, member),
  });
  const rotator = new KeyRotator({
    stateDir: settings.stateDir,
    self,
    pins: watch.pins,
    pin,
    clock,
    logger,
    rekey: (change) => writes.rekey(change),
  });
  const metadata = settings.nomadMetadata
    ? new NodeMetadataWriter({
        clock,
        random,
        get: async (nodeId, signal) => (await nomad.node(nodeId, { signal, stale: true })).meta,
        holdsOn: async (nodeId, signal) => {
          const stuck = await nomad.stuckJobs({ signal });
          return stuck.length === 0 ? [] : holdsOn([await nomad.steering.client(nodeId, { signal })], stuck);
        },
        set: nomad.setNodeMeta,
        self,
        diagnosis,
        backoff: backoff(),
        observer: telemetry.nodeMetadata,
      })
    : undefined;
  return {
    publishFirst: async (signal) => {
      await publisher.publish(signal);
      if (self.joined || self.steppedDown) return;
      logger.info(
        { node: settings.nodeName, consul: consul.address },
        "Consul does not answer yet: showing this node alone until it does",
      );
    },
    leave: async () => {
      if (self.signing === undefined) return;
      const left = writes.leave(AbortSignal.timeout(LEAVE_TIMEOUT_MS)).then(
        () => logger.info({}, "left the cluster"),
        (error: unknown) =>
          logger.warn({ err: error }, "could not leave cleanly: Consul marks the sidecar critical when its TTL ends"),
      );
      await Promise.all([left, metadata?.remove()]);
    },
    reconcilers: {
      "published records": (until) => writes.reconcile(until),
      "this host's key on disk": async () => {
        restoreIdentityFile(settings.stateDir, self.identity);
        if (readOwnRotations(settings.stateDir).length < self.rotations.length)
          writeOwnRotations(settings.stateDir, self.rotations);
      },
    },
    loops: {
      publisher: (until) => publisher.run(until),
      "key rotation": onTick(clock, measureIntervalMs, (until) => rotator.poll(until)),
      "own address": onTick(clock, measureIntervalMs, () => ownAddress.check(self.memberAddress)),
      price: (until) => price.run?.(until),
      "node metadata": metadata && every(clock, measureIntervalMs, (until) => metadata.offer(until)),
    },
  };
}
