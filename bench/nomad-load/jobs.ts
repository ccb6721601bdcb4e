/** Builds the jobs of the imitated cluster. With 25 variables and two templates, each has about 10 kB. */
import { randomBytes } from "node:crypto";
import { rankAffinities } from "../../src/features/steering/ranks/blocks.js";
import { REAL_NODE } from "./servers.js";

export const POLICY = "near-db";
export const SERVICE_COUNT = 3;
export const CLIENT_RESOURCES = { cpuMhz: 96_000, memoryMb: 131_072 };

/** The name of a job's only group, which tells an imitated client what to do with an allocation. */
export type JobKind = "system" | "service" | "following" | "batch" | "finished";

export function filler(count: number, prefix: string): Record<string, string> {
  return Object.fromEntries(Array.from({ length: count }, (_, i) => [prefix + i, randomBytes(12).toString("hex")]));
}

export function systemJob(id: string) {
  return { ID: id, Type: "system", TaskGroups: [{ ...group("system"), Update: { MaxParallel: 0 } }] };
}

/** No service runs on the real node, whose Consul agent would remove the checks that it does not know. */
export function serviceJob(id: string, kind: "service" | "following") {
  const Checks = [{ Name: "alive", Type: "http", Path: "/", Interval: 1e10, Timeout: 2e9 }];
  const Services = [{ Name: id, PortLabel: "http", Checks }];
  const Networks = [{ DynamicPorts: [{ Label: "http" }] }];
  return {
    ID: id,
    Type: "service",
    Constraints: [realNode("!=")],
    TaskGroups: [{ ...group(kind), Count: SERVICE_COUNT, ShutdownDelay: 5e9, Networks, Services }],
    ...(kind === "following" && { Meta: { ibrl_follow_ranks: "true" }, Affinities: rankAffinities(POLICY) }),
  };
}

/** Reserves a share of one client's CPU and memory. */
export function loadJob(client: string, share: number) {
  const Resources = {
    CPU: Math.round(share * CLIENT_RESOURCES.cpuMhz),
    MemoryMB: Math.round(share * CLIENT_RESOURCES.memoryMb),
  };
  const { Name, Tasks } = group("system");
  return {
    ID: `load-${client}`,
    Type: "service",
    Constraints: [{ LTarget: "${node.unique.name}", Operand: "=", RTarget: client }],
    TaskGroups: [{ Name, Tasks: Tasks.map((task) => ({ ...task, Resources })), Update: { MaxParallel: 0 } }],
  };
}

export function batchJob(kind: "batch" | "finished", count: number, isOnRealNode: boolean) {
  return {
    ID: `${kind}-${randomBytes(6).toString("hex")}`,
    Type: "batch",
    Constraints: [realNode(isOnRealNode ? "=" : "!=")],
    TaskGroups: [{ ...group(kind), Count: count }],
  };
}

function realNode(Operand: "=" | "!=") {
  return { LTarget: "${node.unique.name}", Operand, RTarget: REAL_NODE };
}

function group(Name: JobKind) {
  const template = (file: string) => ({ DestPath: file, EmbeddedTmpl: JSON.stringify(filler(50, "setting_")) });
  const task = {
    Name: "main",
    Driver: "docker",
    Config: { image: "example:1" },
    Env: filler(25, "VARIABLE_"),
    Templates: ["local/a", "local/b"].map(template),
    Resources: { CPU: 300, MemoryMB: 512 },
  };
  return { Name, Tasks: [task] };
}
