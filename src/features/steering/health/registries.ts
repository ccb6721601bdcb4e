/** Judges an allocation by what Consul or Nomad reports about the services that its job declares. It does no I/O. */
import type { NodeCheck, NodeService } from "../../../agents/consul/api.js";
import { maintenanceCheckId, NODE_MAINTENANCE_CHECK_ID } from "../../../agents/consul/marks.js";
import type { DeclaredCheck, DeclaredService, decodeCheckResults } from "../../../agents/nomad/steering/health.js";
import { type HealthProblem, type Instance, LEVEL, type Rotation } from "./health.js";

export interface ConsulNode {
  name: string;
  services: readonly NodeService[];
  checks: readonly NodeCheck[];
}

export interface RegistryHealth {
  instances: readonly Instance[];
  /** A check that fails, and that its `on_update` does not excuse. */
  failure?: HealthProblem;
  /** The reason why the instances or their checks might be incomplete. */
  gap?: HealthProblem;
  rotation?: Rotation;
}

/** Nomad gives this prefix to the IDs of an allocation's services: those of the group, of its tasks and of its Connect proxies. */
export function serviceIdPrefix(allocationId: string): string {
  return `_nomad-task-${allocationId}`;
}

/** The checks of a node apply to all of its services. If an agent dies, only the node's own check fails. */
export function consulHealth(
  allocationId: string,
  declared: readonly DeclaredService[],
  node: ConsulNode,
): RegistryHealth {
  const prefix = serviceIdPrefix(allocationId);
  // A marked instance would otherwise count as down, so that any sibling or replacement could stand in for it.
  const checks = node.checks.filter(
    ({ serviceId, isMark }) => !isMark && (serviceId === "" || serviceId.startsWith(prefix)),
  );
  const instances = node.services
    .filter(({ id }) => id.startsWith(prefix))
    .map(({ id, name, port }) => {
      const own = checks.filter(({ serviceId }) => serviceId === "" || serviceId === id);
      const level = Math.min(LEVEL.passing, ...own.map(levelOf));
      const worst = own.find((one) => one.status !== "passing" && levelOf(one) === level);
      const check = worst && { name: worst.name, isOfNode: worst.serviceId === "" };
      // A program such as Patroni registers its role as a service of its own, with the same port.
      const tags = node.services.flatMap((one) => (one.id === id || (port !== 0 && one.port === port) ? one.tags : []));
      return { key: id.slice(prefix.length), service: name, level, check, tags };
    });
  const declaredChecks = declared.flatMap((service) => service.checks);
  const failing = checks.find((check) => check.status !== "passing" && !isExcused(check, declaredChecks));
  const isComplete =
    instances.length >= declared.length + declared.filter(({ hasProxy }) => hasProxy).length &&
    checks.filter(({ id }) => id.startsWith("_nomad-check-")).length >= declaredChecks.length;
  return {
    instances,
    rotation: rotationOf(prefix, node),
    ...(failing && { failure: { code: "check-failing", check: failing.name } }),
    ...(!isComplete && { gap: { code: "checks-missing", provider: "consul" } }),
  };
}

/** `prefix` is that of the allocation's service IDs. */
export function rotationOf(prefix: string, { name, services, checks }: ConsulNode): Rotation {
  const own = checks.filter(({ serviceId }) => serviceId.startsWith(prefix));
  const isOut = (serviceId: string) => own.some(({ id }) => id === maintenanceCheckId(serviceId));
  return {
    node: name,
    unmarkedIds: services.map(({ id }) => id).filter((id) => id.startsWith(prefix) && !isOut(id)),
    hasMark: own.some(({ isMark }) => isMark),
    isInMaintenance:
      own.some(({ id, serviceId, isMark }) => !isMark && id === maintenanceCheckId(serviceId)) ||
      checks.some(({ id }) => id === NODE_MAINTENANCE_CHECK_ID),
  };
}

function levelOf({ status }: NodeCheck): number {
  return status === "maintenance" ? LEVEL.critical : LEVEL[status];
}

function isExcused({ id, name, status, serviceId }: NodeCheck, declared: readonly DeclaredCheck[]): boolean {
  if (serviceId === "") return status === "warning";
  // A proxy's alias check only repeats the checks of its service and of its node.
  if (!id.startsWith("_nomad-check-")) return name.startsWith("Connect Sidecar Aliasing ");
  const namesakes = declared.filter((check) => canExpandTo(check.name, name));
  const excuses = ({ onUpdate }: DeclaredCheck) =>
    onUpdate === "ignore" || (onUpdate === "ignore_warnings" && status === "warning");
  return namesakes.length > 0 && namesakes.every(excuses);
}

/** Compares only the text before and after the variables. An unnamed check contains the name of its service. */
function canExpandTo(declared: string, name: string): boolean {
  const start = declared.indexOf("${");
  if (start < 0) return declared === name;
  return name.startsWith(declared.slice(0, start)) && name.endsWith(declared.slice(declared.lastIndexOf("}") + 1));
}

/** Nomad's registry also lists failing instances, so only the results of the checks tell which ones serve. */
export function nomadHealth(
  declared: readonly DeclaredService[],
  results: ReturnType<typeof decodeCheckResults>,
  registrations: readonly Pick<Instance, "service" | "tags">[],
): RegistryHealth {
  const unchecked = declared
    .filter(({ checks }) => checks.length === 0)
    .map(({ name }) => ({ name: "", service: name, task: "", isPassing: true }));
  const instances = new Map<string, Instance>();
  for (const { name, service, task, isPassing } of [...unchecked, ...results]) {
    const key = `${task}/${service}`;
    if (!isPassing) instances.set(key, { key, service, level: LEVEL.critical, check: { name, isOfNode: false } });
    else if (!instances.has(key)) instances.set(key, { key, service, level: LEVEL.passing });
  }
  const tagsOf = ({ service }: Instance) => registrations.flatMap((one) => (one.service === service && one.tags) || []);
  const failing = results.find(({ isPassing, isIgnored }) => !isPassing && !isIgnored);
  const distinctChecks = new Set(declared.flatMap(({ checks }) => checks.map(({ identity }) => identity)));
  return {
    instances: [...instances.values()].map((one) => ({ tags: tagsOf(one), ...one })),
    ...(failing && { failure: { code: "check-failing", check: failing.name } }),
    ...(registrations.length < declared.length && { gap: { code: "unregistered" } }),
    ...(results.length < distinctChecks.size && { gap: { code: "checks-missing", provider: "nomad" } }),
  };
}
