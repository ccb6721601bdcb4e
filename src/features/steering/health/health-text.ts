/** Says in a sentence why an allocation does not count as healthy, serves less well than another, or does not end. */
import type { GroupAllocation } from "../../../agents/nomad/steering/allocations.js";
import type { HealthProblem, WeakCheck } from "./health.js";

export interface UnhealthyAllocation {
  allocationId: string;
  node: string;
  problem: HealthProblem;
}

/** Describes an allocation that serves less well than a sibling. Without `check`, it lacks the service. */
export interface Shortfall {
  allocationId: string;
  node: string;
  service: string;
  check: WeakCheck | undefined;
}

export function shortfallText({ allocationId, node, service, check }: Shortfall): string {
  const subject = `Allocation ${allocationId.slice(0, 8)} on ${node}`;
  if (check === undefined) return `${subject} has not registered "${service}".`;
  return `${subject} is not passing ${check.isOfNode ? "its node's" : "its"} check "${check.name}".`;
}

/** Nomad reports the allocations of a client that is down as lost, so one that is not ready here is disconnected. */
export function lingeringText({ id, clientId, clientName, tasks }: GroupAllocation, isClientReady: boolean): string {
  const subject = `The replacement waits for the end of allocation ${id.slice(0, 8)}`;
  if (!isClientReady)
    return (
      `${subject}, whose client ${clientName} is disconnected. If the client is dead, purge it with ` +
      `\`nomad operator api -X PUT /v1/node/${clientId}/purge\`. ` +
      "Nomad then replaces all of its allocations, even those with replace = false."
    );
  const [task] =
    [...tasks].find(([, { state }]) => state === "running") ??
    [...tasks].find(([, { state }]) => state !== "dead") ??
    [];
  const cause = task === undefined ? "" : `, whose task "${task}" has not finished`;
  return `${subject} on ${clientName}${cause}. Look at it with \`nomad alloc status ${id.slice(0, 8)}\`, and end the task if it hangs.`;
}

export function healthText({ allocationId, node, problem }: UnhealthyAllocation): string {
  const subject = `Allocation ${allocationId.slice(0, 8)} on ${node}`;
  switch (problem.code) {
    case "starting":
      return `${subject} has not become healthy yet.`;
    case "other-version":
      return `${subject} runs a different version of the job.`;
    case "task-down":
      return `${subject} is not running its task "${problem.task}".`;
    case "task-restarting":
      return `${subject} is restarting its task "${problem.task}".`;
    case "task-settling":
    case "task-restarted":
      return `${subject} restarted its task "${problem.task}" less than a minute ago.`;
    case "check-failing":
      return `${subject} fails a check (${problem.check}).`;
    case "unregistered":
      return `${subject} has a service that is missing from Nomad's registry.`;
    case "unreadable":
      return `${subject} has checks that cannot be read: ${problem.error}`;
    case "checks-missing":
      return problem.provider === "nomad"
        ? `${subject} has no result for one of its checks.`
        : `${subject} has a service or check that is missing from Consul. ` +
            "With ACLs, the leader's token needs service:read, which is in the ACL policy printed by `hypercore acl " +
            "render --role services`.";
  }
}
