/**
 * Connects a controller to the model of Consul, and applies the faults of Consul to each call. The health of services
 * and nodes is Consul's own JSON, which the real client decodes.
 */
import { ConsulError } from "../../../src/agents/consul/api.js";
import { connectConsul, type ConsulConnection } from "../../../src/agents/consul/connect.js";
import { consulSettingsFrom } from "../../../src/agents/consul/settings.js";
import type { HttpCall } from "../../../src/agents/http.js";
import type { CatalogCheck } from "./catalog-marks.js";
import { zoneOf } from "./generate.js";
import type { Process } from "./process.js";
import { registrationsOf } from "./registry.js";
import type { World } from "./world.js";

const WRITE_TIMEOUT_MS = 10_000;
/** A slow write just meets its timeout. */
const SLOW_WRITE_MS = 9_000;
const SERF_CHECK = { CheckID: "serfHealth", Name: "Serf Health Status", Status: "passing", ServiceID: "" };
const DISK_WARNING = { CheckID: "disk", Name: "Disk", Status: "warning", ServiceID: "" };

type Call<Args extends unknown[], Result> = (...args: Args) => Promise<Result>;

/** `onPut` runs when Consul has applied a write to KV, and before the controller has the response. */
export function connectModelConsul(process: Process, onPut: (key: string) => void): ConsulConnection {
  const { world, node, signal } = process;
  const { consul, faults, time } = world;
  const agent = consul.agents[node] as (typeof consul.agents)[number];
  const api = { ...consul.api(agent), ...consul.sessions(agent) };

  function throwIfUnavailable({ needsLeader = true } = {}): void {
    if (signal.aborted) throw new ConsulError("aborted", "call", "aborted");
    if (faults.has("revoked Consul token"))
      throw new ConsulError("permission", "call", "ACL not found", { status: 403 });
    if (needsLeader && faults.has("no Consul leader")) throw new ConsulError("no-leader", "call", "No cluster leader");
  }
  function read<Args extends unknown[], Result>(call: Call<Args, Result>, needsLeader = true): Call<Args, Result> {
    return async (...args) => {
      try {
        throwIfUnavailable({ needsLeader });
        return await call(...args);
      } finally {
        await process.whenRunning();
      }
    };
  }
  function write<Args extends unknown[], Result>(call: Call<Args, Result>): Call<Args, Result> {
    return read(async (...args) => {
      if (faults.has("refused writes")) {
        await time.sleep(WRITE_TIMEOUT_MS, signal);
        throw new ConsulError("timeout", "write", "no complete answer");
      }
      if (faults.has("slow writes")) await time.sleep(SLOW_WRITE_MS, signal);
      return call(...args);
    });
  }

  const http = process.httpClient((call) => {
    throwIfUnavailable();
    return respond(world, call);
  });
  const client = connectConsul(consulSettingsFrom({}), { http });
  return {
    ...client,
    self: read(async () => ({ hasAcls: true as const, ...(await api.self()) }), false),
    deniedWrites: read(async () => []),
    mayMark: read(async () => world.scenario.fullSyncIntervalsMs !== undefined),
    addMarks: write(client.addMarks),
    removeMark: write(client.removeMark),
    leaderAddress: read(async () => (faults.has("no Consul leader") ? undefined : "127.0.0.1:8300"), false),
    nodes: read(api.nodes),
    members: read(api.members, false),
    failedNodes: read(api.failedNodes),
    kvGet: read(api.kvGet),
    kvList: read(api.kvList),
    kvKeys: read(api.kvKeys),
    // Consul's leader renews a session in its memory, without a write.
    renewSession: read(api.renewSession),
    kvPut: write((key, value, options) => api.kvPut(key, value, options).finally(() => onPut(key))),
    kvDelete: write(api.kvDelete),
    kvTxn: write(api.kvTxn),
    registerNode: write(async () => {}),
    createSession: write(api.createSession),
    destroySession: write(api.destroySession),
    acquireLock: write(async (...call) => {
      const isWon = await api.acquireLock(...call);
      process.hasWonLock ||= isWon;
      return isWon;
    }),
  };
}

function respond(world: World, { path, body }: HttpCall): unknown {
  if (path === "/v1/health/state/critical") return world.marks.checks;
  if (path === "/v1/catalog/register" || path === "/v1/catalog/deregister") {
    const { Node, Checks, CheckID } = JSON.parse(String(body)) as {
      Node: string;
      Checks?: CatalogCheck[];
      CheckID: string;
    };
    if (Checks === undefined) world.marks.deregister(Node, CheckID);
    else world.marks.register(Node, Checks);
    return true;
  }
  const name = path.slice(path.lastIndexOf("/") + 1);
  if (path === `/v1/catalog/node/${name}`) {
    const services = servicesOn(world, name).map((one) => [one.id, { ID: one.id, Service: one.name }]);
    return { Node: nodeJson(world, name), Services: Object.fromEntries(services) };
  }
  if (path === `/v1/health/node/${name}`) return nodeChecksJson(world, name);
  if (path !== `/v1/health/service/${name}`) throw new Error(`The model of Consul lacks ${path}`);
  const Service = { ID: "db", Service: "db", Address: "", Port: 5_432, Tags: [], Meta: {} };
  if (name !== "db") return instancesJson(world, name);
  return world.hasDatabase
    ? [{ Node: nodeJson(world, `node-${world.database + 1}`), Service, Checks: [SERF_CHECK] }]
    : [];
}

function instancesJson(world: World, service: string) {
  return world.consul.agents.flatMap(({ name: node }) =>
    servicesOn(world, node)
      .filter(({ name }) => name === service)
      .map(({ id }) => ({
        Node: nodeJson(world, node),
        Service: { ID: id, Service: service, Address: "", Port: 0, Tags: [], Meta: {} },
        Checks: nodeChecksJson(world, node).filter(({ ServiceID }) => ServiceID === "" || ServiceID === id),
      })),
  );
}

function nodeJson({ scenario, consul }: World, name: string) {
  const node = consul.agents.findIndex((one) => one.name === name);
  const Meta = scenario.turnover || scenario.zones ? { zone: `zone-${zoneOf(node, scenario.zones?.count)}` } : null;
  return { ID: "", Node: name, Datacenter: "dc1", Address: `${name}.invalid`, Meta, ModifyIndex: 1 };
}

/** Consul omits the services and checks that a token may not read. */
function servicesOn({ consul, nomad, faults, timeline }: World, name: string) {
  if (faults.has("hidden checks")) return [];
  return nomad.allocations
    .filter(({ placed }) => consul.agents[placed.client]?.name === name && placed.group.checks !== "nomad")
    .flatMap((one) => registrationsOf(one, timeline.nowMs));
}

function nodeChecksJson(world: World, name: string) {
  const node = world.consul.agents.findIndex((agent) => agent.name === name);
  if (node < 0) return [];
  const warnings = world.faults.has("warnings near the database", node) ? [DISK_WARNING] : [];
  const checks = servicesOn(world, name).flatMap((service) =>
    service.checks.map((check) => ({
      CheckID: check.id,
      Name: check.name,
      Status: check.passes ? "passing" : "critical",
      ServiceID: service.id,
      ServiceName: service.name,
    })),
  );
  const serf = { ...SERF_CHECK, ...(world.faults.isDead(node) && { Status: "critical" }) };
  const marks = world.faults.has("hidden checks") ? [] : world.marks.checks.filter(({ Node }) => Node === name);
  return [serf, ...warnings, ...checks, ...marks].map((check) => ({ Node: name, ...check }));
}
