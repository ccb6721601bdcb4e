/** Builds the parts that measure this node, sign its records and write them to Consul and Nomad. */
import { hostname } from "node:os";
import { unless } from "../../agents/agent-error.js";
import { consulSettingsFrom } from "../../agents/consul/settings.js";
import { omitUndefined } from "../../beacon/omit-undefined.js";
import { every, type Loops, onTick } from "../../runtime/loops.js";
import type { Reconcilers } from "../../runtime/reconcilers.js";
import { restoreIdentityFile, readIdentity } from "../disk/identity.js";
import { readOwnRotations, writeOwnRotations } from "../disk/rotation-files.js";
import { AddressWatch, isAgentOnThisHost } from "../probe/host-addresses.js";
import type { SidecarContext } from "../inputs.js";
import { defaultHostPaths } from "../measure/host.js";
import { LocalNodeReader } from "../measure/local-node-reader.js";
import type { Probe } from "../probe/create.js";
import type { Contribution } from "./contribution.js";
import type { PublishTelemetry } from "./publish-telemetry.js";
import type { OwnDiagnosis } from "../view/own-diagnosis.js";
import type { Watch } from "../watch/create.js";
import { KeyRotator } from "./own-key/key-rotator.js";
import { NodeMetadata } from "./node-metadata.js";
import { OwnPin, type OwnPinDeps } from "./own-key/own-pin.js";
import { Publisher } from "./publisher.js";
import { type ExtraStateFields, RecordSigner } from "./record-signer.js";

/** This timeout leaves time for the rest of the shutdown, which must end within 10 s. */
const LEAVE_TIMEOUT_MS = 4_000;

export interface PublishDeps {
  watch: Watch;
  probe: Probe;
  diagnosis: Pick<OwnDiagnosis, "current">;
  telemetry: PublishTelemetry;
  /** Returns the gRPC port if other nodes can reach it at this address, and otherwise 0. */
  grpcPort: (address: string) => number;
  contributions: readonly Contribution[];
  formerKey: FormerKey | undefined;
}

/** A FormerKey lets the sidecar recover the key that an earlier sidecar used on this host. */
export interface FormerKey {
  /** Copies the key into the state directory. Resolves to undefined if it finds none (cli/local/former-key.ts). */
  copy: (publicKeyHex: string, stateDir: string) => Promise<{ from: string; epoch: number } | undefined>;
  /** Tells `identity adopt` which key to hand over. It is set only in a Nomad job (cli/local/handed-over.ts). */
  awaitKey?: (publicKeyHex: string | undefined) => void;
}

export interface Publish {
  /** Measures, signs and publishes once, so that the node has records before the servers take requests. */
  publishFirst(signal: AbortSignal): Promise<void>;
  /** Removes what this node published. Never rejects. */
  leave(): Promise<void>;
  reconcilers: Reconcilers;
  loops: Loops;
}

export function createPublish({ settings, inputs, runtime, agents, self }: SidecarContext, deps: PublishDeps): Publish {
  const { watch, probe, diagnosis, telemetry, grpcPort, contributions, formerKey } = deps;
  const { price, prices } = inputs;
  const { clock, random, backoff, logger, version } = runtime;
  const { consul, nomad, consulHealth: sources } = agents;
  const { measureIntervalMs } = settings;
  const reader = new LocalNodeReader({
    clock,
    random,
    logger,
    consul,
    price,
    nomad,
    hostname: hostname(),
    hostPaths: defaultHostPaths(process.env["XDG_RUNTIME_DIR"]),
    extraCapabilities: [...settings.capabilities, ...contributions.flatMap(({ capabilities }) => capabilities ?? [])],
    probeSummary: probe.headline,
    extraReaders: contributions.flatMap(({ read }) => read ?? []),
  });
  const recoverKey = async (publicKey: string): Promise<void> => {
    const former = await formerKey?.copy(publicKey, settings.stateDir);
    const identity = former === undefined ? null : readIdentity(settings.stateDir);
    if (former === undefined || identity === null) return;
    self.identity = identity;
    self.rotations = readOwnRotations(settings.stateDir);
    self.epoch.raiseAbove(former.epoch);
    logger.info(former, "a sidecar ran on this host before: continuing with its key");
  };
  const job: OwnPinDeps["job"] = formerKey?.awaitKey && {
    awaitKey: formerKey.awaitKey,
    // A rebuilt machine's agent has another node ID, so its catalog entry is newer than the pin. This check decides
    // only whether the sidecar waits, never who is trusted.
    isUnchangedSince: async ({ node, nodeId }, index, signal) => {
      if (settings.trustMode === "open") return false; // In open mode, peers expect no particular key.
      const entry = await unless("permission", consul.nodeEntry(node, { signal }));
      return entry?.nodeId === nodeId && entry.modifyIndex < Number(index);
    },
  };
  const pin = new OwnPin({ consul, self, trust: watch.trust, recoverKey, ...(job && { job }) });
  const { address: consulAddress } = consulSettingsFrom({ ...settings.consulEnv, CONSUL_DATACENTER: undefined });
  const ownAddress = new AddressWatch(self.problems);
  const proofOf = (allocationId: string) => contributions.map((each) => each.proofOf?.(allocationId)).find(Boolean);
  const stateFields = async (): Promise<ExtraStateFields> => ({
    ...(await probe.stateFields()),
    ...omitUndefined({ version }),
    ...(Object.keys(prices).length > 0 && { prices }),
    ...Object.assign({}, ...contributions.map((each) => each.stateFields?.())),
  });
  const publisher = new Publisher({
    ...runtime,
    ...watch,
    consul,
    sources,
    self,
    pin,
    reader,
    diagnosis,
    grpcPort,
    signer: new RecordSigner(self, clock, settings.beaconReputation, proofOf),
    stateFields: stateFields,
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
    rekey: (change) => publisher.writes.rekey(change),
  });
  const metadata = settings.nomadMetadata
    ? new NodeMetadata({
        ...runtime,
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
      const left = publisher.writes.leave(AbortSignal.timeout(LEAVE_TIMEOUT_MS)).then(
        () => logger.info({}, "left the cluster"),
        (error: unknown) =>
          logger.warn({ err: error }, "could not leave cleanly: Consul marks the sidecar critical when its TTL ends"),
      );
      await Promise.all([left, metadata?.remove()]);
    },
    reconcilers: {
      "published records": (until) => publisher.writes.reconcile(until),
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
