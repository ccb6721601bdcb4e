/** Declares the two things that are read about an allocation: whether it is healthy, and what its callers get. */
import type { GroupAllocation } from "../../../agents/nomad/steering/allocations.js";
import type { DeclaredService } from "../../../agents/nomad/steering/health.js";

/** Says why an allocation does not count as healthy. */
export type HealthProblem =
  | { code: "starting" }
  /** Another version of the job can have other tasks and checks, and a deployment can stop it at any moment. */
  | { code: "other-version" }
  /** The task has crashed, or `check_restart` has ended it. */
  | { code: "task-down" | "task-restarted"; task: string }
  /** A task is restarting or has just restarted, but not because of a failure. A changed template is a typical cause. */
  | { code: "task-restarting" | "task-settling"; task: string }
  | { code: "check-failing"; check: string }
  /** Nomad's registry lacks a service, as during the `shutdown_delay` before a restart. */
  | { code: "unregistered" }
  /** Consul omits the services and checks that a token may not read, and does not report an error. */
  | { code: "checks-missing"; provider: DeclaredService["provider"] }
  | { code: "unreadable"; error: string };

/** Returns undefined for a healthy allocation. */
export type ProblemOf = (allocation: GroupAllocation) => HealthProblem | undefined;

/** How well an instance serves. Consul's DNS returns an instance with a warning, but a query with `?passing` does not. */
export const LEVEL = { critical: 0, warning: 1, passing: 2 } as const;

/** Describes one of an allocation's services as its callers see it, whatever the checks' `on_update` says. */
export interface Instance {
  /** A key that is the same in all allocations of the group, unless the service's name differs between them. */
  key: string;
  service: string;
  level: number;
  /** The check that causes a level below `passing`. */
  check?: WeakCheck | undefined;
  /** The tags in the registry, which another program can have changed. The ledger does not store them. */
  tags?: readonly string[] | undefined;
  /** A primary's tag that the instance has had recently, but lacks now. */
  lostTag?: string | undefined;
}

export interface WeakCheck {
  name: string;
  /** True for a check of the Consul node, which applies to all of its services. */
  isOfNode: boolean;
}

/** Says how far an allocation is out of Consul's rotation. Its problem and its instances ignore IBRL's own marks. */
export interface Rotation {
  node: string;
  /** The IDs of the services that have no maintenance check, be it IBRL's mark or that of an operator. */
  unmarkedIds: readonly string[];
  hasMark: boolean;
  /** True if an operator has put one of the services, or their node, into maintenance. */
  isInMaintenance: boolean;
}

export interface Health {
  problem: HealthProblem | undefined;
  /** Undefined if the allocation might have instances that the reader cannot see. */
  instances: readonly Instance[] | undefined;
  /** Absent if the allocation has no services in Consul, or if they cannot be read. */
  rotation?: Rotation | undefined;
}

export type HealthOf = (allocation: GroupAllocation) => Health;

/** Returns true if the allocation might be healthy, but the reader cannot tell. */
export function isUnknown({ code }: HealthProblem): boolean {
  return code === "checks-missing" || code === "unreadable";
}

/** Returns true if the allocation is known not to serve. A task that has just restarted might serve. */
export function isFailing({ code }: HealthProblem): boolean {
  return code === "task-down" || code === "check-failing";
}
