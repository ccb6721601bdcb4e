/** Looks at what surrounds the gossip: the servers' RPC ports, Nomad, running sidecars, and the ports that they need. */
import { once } from "node:events";
import { createServer } from "node:net";
import type { AgentError } from "../../agents/agent-error.js";
import type { AgentSelf, Member } from "../../agents/consul/api.js";
import type { NomadConnection } from "../../agents/nomad/connect.js";
import type { OwnAgentState } from "../../beacon/diagnosis/causes/agent-causes.js";
import { SERVICE_NAME } from "../../beacon/records/consul-documents.js";
import type { Clock } from "../../runtime/clock.js";
import { DEFAULT_PROBE_PORT, type ProbeEndpoint } from "../../sidecar/probe/probe-settings.js";
import { ANY_ADDRESS, familyOf, UdpSocket } from "../../sidecar/probe/stamp/udp-socket.js";
import { findNomadAdvertiser } from "../../sidecar/self/agent-faults/addresses.js";
import { type TcpResult, testTcpPort } from "../../sidecar/self/tcp-test.js";
import {
  deadServersOf,
  missingClientsOf,
  type MissingNode,
  serversMissingFromQuorum,
} from "../../sidecar/view/missing-nodes.js";
import { readRosterIfAllowed } from "../../sidecar/view/roster.js";
import { type LocalAgent, readAgentState } from "./local-agent.js";
import { COUNTER_SOURCES, DEFAULT_MIN_COUNT } from "../../beacon/diagnosis/causes/sources.js";
import type { CounterReport } from "../../beacon/records/record.js";
import {
  findDevices,
  findDevicesBehindNat,
  LINUX,
  readCounters,
  risesBetween,
} from "../../sidecar/measure/counters/counter-reader.js";

export interface ServerPort extends ProbeEndpoint {
  of: "Consul" | "Nomad";
  /** The name of the member with this address, or else the address. */
  name: string;
  result: TcpResult;
  advertiser?: string | undefined;
}

export interface Surroundings {
  servers: ServerPort[];
  /** The Consul servers that are dead. Autopilot may have removed them from the members. */
  deadServers: MissingNode[];
  /** Gossip reports these servers as failed, and the others are too few for a quorum. */
  quorumLacks: string[];
  /** The clients that have not returned from an outage of the cluster, and are not members. */
  missingClients: string[];
  agentState: OwnAgentState | undefined;
  /** The servers that are failed in the WAN gossip. Only a server knows them. */
  failedWanMembers: string[];
  /** Nomad is `unreadable` if something answers at its address, but refuses the token or the connection. */
  nomad: "found" | "unreadable" | "absent";
  /** The nodes that run a sidecar. Undefined if Consul's catalog could not be read. */
  sidecars: string[] | undefined;
  /** A sidecar listens on these ports by default. */
  ports: { protocol: "UDP" | "TCP"; port: number; isFree: boolean }[];
}

export interface SurroundingsDeps {
  consul: LocalAgent;
  nomad: Pick<NomadConnection, "self">;
  clock: Clock;
  /** All members. `agent` is the one that was asked. */
  members: readonly Member[];
  agent: AgentSelf;
}

/** A port is blocked if this many handshakes in a row fail, which a lossy link makes unlikely. */
const ATTEMPTS = 5;
const ATTEMPT_INTERVAL_MS = 1_000;
const READ_TIMEOUT_MS = 5_000;
const API_PORTS = [8000, 8001];

/** It never rejects. If the signal aborts, what is not known yet is `unknown` or undefined. */
export async function lookAround(deps: SurroundingsDeps, signal: AbortSignal): Promise<Surroundings> {
  const { consul, members, agent } = deps;
  const options = { signal, timeoutMs: READ_TIMEOUT_MS };
  const test = async (of: ServerPort["of"], { address, port }: ProbeEndpoint, named?: string): Promise<ServerPort> => {
    const name = named ?? members.find((member) => member.address === address)?.name ?? address;
    // Consul calls its servers from its bind address, which firewalls can depend on.
    const source = of === "Consul" ? agent.bindAddress : undefined;
    return { of, name, address, port, result: await testRepeatedly({ address, port }, source, deps.clock, signal) };
  };
  const ports = await sidecarPorts(agent.address);
  const consulServers = await Promise.all(
    members.flatMap(({ name, address, rpcPort: port, status }) =>
      port === undefined || status === "left" || name === agent.nodeName ? [] : test("Consul", { address, port }, name),
    ),
  );
  // An agent logs an error if a read of the catalog goes to a server that it cannot reach.
  const isServer = members.some(({ name, serverId }) => name === agent.nodeName && serverId !== undefined);
  const live = consulServers.filter(({ name }) => members.some((one) => one.name === name && one.status === "alive"));
  const canRead = (isServer || live.length > 0) && live.every(({ result }) => result === "connected");
  const instances = async (service: string) =>
    canRead ? consul.serviceInstances(service, { consistency: "stale", ...options }).catch(() => undefined) : undefined;
  const [sidecars, registered, self, agentState, wan, roster] = await Promise.all([
    instances(SERVICE_NAME),
    instances("nomad"),
    deps.nomad.self(options).catch((error: AgentError) => error),
    canRead || isServer || agent.lanMembers === 1 ? readAgentState(consul, agent, signal) : undefined,
    isServer ? consul.wanMembers(options).catch(() => []) : [],
    canRead
      ? readRosterIfAllowed(consul, agent.datacenter, { consistency: "stale", ...options }).catch(() => undefined)
      : undefined,
  ]);
  // Only a Nomad client knows the servers' addresses. Nomad's servers also register them in Consul by default.
  const known = self instanceof Error || !self.isClient ? [] : (self.servers ?? []);
  const inCatalog = (registered?.value ?? [])
    .filter(({ tags }) => tags.includes("rpc"))
    .map(({ address, nodeAddress, port }) => ({ address: address || nodeAddress, port }));
  const nomadServers = await Promise.all((known.length > 0 ? known : inCatalog).map((to) => test("Nomad", to)));
  const failing = nomadServers.filter(({ result }) => result !== "connected");
  const evidence = { members, registered: registered?.value ?? [], isCutOff: failing.length === nomadServers.length };
  for (const server of failing) server.advertiser = await findNomadAdvertiser(server, evidence, { signal });
  const isAbsent = self instanceof Error && ["ECONNREFUSED", "ENOENT"].includes(self.fields.errno ?? "");
  const membership = { members, catalog: [], roster, nowMs: deps.clock.nowMs() };
  return {
    servers: [...consulServers, ...nomadServers],
    deadServers: deadServersOf(membership),
    quorumLacks: serversMissingFromQuorum(members),
    missingClients: missingClientsOf(membership)
      .map(({ node }) => node)
      .filter((node) => members.every(({ name }) => name !== node)),
    agentState,
    failedWanMembers: wan.flatMap(({ name, status }) => (status === "failed" ? name : [])),
    nomad: isAbsent ? "absent" : self instanceof Error ? "unreadable" : "found",
    sidecars: sidecars?.value
      .filter(({ checks }) => checks.every(({ status }) => status !== "critical"))
      .map(({ node }) => node),
    ports,
  };
}

async function testRepeatedly(
  to: ProbeEndpoint,
  source: string | undefined,
  clock: Clock,
  signal: AbortSignal,
): Promise<TcpResult> {
  for (let attempt = 1; !signal.aborted; attempt += 1) {
    const { result } = await testTcpPort(to, { signal, source });
    if (result === "connected" || attempt === ATTEMPTS) return result;
    await clock.sleep(ATTEMPT_INTERVAL_MS, signal);
  }
  return "unknown";
}

async function sidecarPorts(address: string): Promise<Surroundings["ports"]> {
  const isTcpFree = async (port: number): Promise<boolean> => {
    const server = createServer().listen(port, "127.0.0.1");
    const [{ status }] = await Promise.allSettled([once(server, "listening")]);
    server.close();
    return status === "fulfilled";
  };
  const any = ANY_ADDRESS[familyOf(address) ?? "ipv4"];
  return [
    { protocol: "UDP", port: DEFAULT_PROBE_PORT, isFree: await canBindUdp(any, DEFAULT_PROBE_PORT) },
    ...(await Promise.all(
      API_PORTS.map(async (port) => ({ protocol: "TCP" as const, port, isFree: await isTcpFree(port) })),
    )),
  ];
}

export async function canBindUdp(address: string, port: number): Promise<boolean> {
  try {
    await (await UdpSocket.open({ address, port, onMessage: () => {} })).close();
    return true;
  } catch {
    return false;
  }
}

/**
 * Finds the counters of this node that rise while the doctor runs. They explain a finding, and never raise one. Reads
 * the counters now, and returns the function that compares them. That has no report on a loopback address.
 */
export async function watchCounters(
  agent: ProbeEndpoint,
  clock: Clock,
  kernel = LINUX,
): Promise<() => Promise<Pick<CounterReport, "read" | "causes"> | undefined>> {
  const devices = (await findDevices(agent.address, kernel)) ?? (await findDevicesBehindNat(agent.address, kernel));
  if (devices === undefined) return () => Promise.resolve(undefined);
  const [before, sinceMs] = [await readCounters(devices, agent.port, kernel), clock.nowMs()];
  return async () => {
    const after = await readCounters(devices, agent.port, kernel);
    const causes = COUNTER_SOURCES.flatMap(({ name, minCount = DEFAULT_MIN_COUNT, isCondition }) =>
      (isCondition ? after : risesBetween(before, after))
        .filter(({ counter, value }) => counter === name && value >= minCount)
        .map(({ value: count, ...place }) => ({ ...place, count, sinceMs, untilMs: clock.nowMs() })),
    );
    return { read: [...new Set(after.map(({ counter }) => counter))], causes };
  };
}
