/** Names what each version of Nomad can do, as far as an install depends on it. */
import { isVersionAtLeast } from "../../../base/text/version.js";

/** The table has the first version with each ability. */
export const NOMAD_SINCE = {
  nodePools: "1.6",
  /** Without ACLs, a task can plan a job through its API socket. */
  plansThroughTaskSocket: "1.7",
  /** The permission read-job no longer reveals the workload identities of a job's tasks. */
  privateWorkloadIdentities: "1.9.6",
  dynamicHostVolumes: "1.10",
  /** A template accepts the attribute `once`, with which Nomad does not watch its variables. */
  onceTemplates: "1.10.2",
  /** The update of a system job waits until the new allocations are healthy. */
  systemDeployments: "1.11",
  /** A workload identity may read /v1/agent/self. */
  agentReadByIdentity: "1.11.1",
  /** The capability plan-job allows a job plan without the permission to submit jobs. */
  planJobPermission: "1.11.2",
  /** A task may evaluate a job without the permission to submit jobs. */
  evaluateJobPermission: "1.11.3",
  /** The permission to create volumes no longer gives root on the clients (CVE-2026-7474). */
  safeVolumeCreation: "2.0.1",
  /** Creating volumes is safe, and a job may also run in all node pools. */
  unattendedVolumeCreation: "2.0.2",
  /** A new version of a system job gets a deployment although the last one has failed. */
  deploymentAfterFailure: "2.0.7",
} as const;

export function nomadHas(ability: keyof typeof NOMAD_SINCE, version: string): boolean {
  return isVersionAtLeast(version, NOMAD_SINCE[ability]);
}

/** In this one version, a job in the node pool `all` blocks the updates of every job. */
export function hasAllPoolsBug(version: string): boolean {
  return /^2\.0\.1(\D|$)/.test(version);
}
