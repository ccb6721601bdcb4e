/** Lists the ACL policies of an install. SECURITY.md says what each right allows. */
import type { ConsulAclPolicy } from "../../../agents/consul/admin.js";
import type { NomadAclPolicy } from "../../../agents/nomad/admin/access.js";
import { nomadHas } from "../../../agents/nomad/admin/versions.js";
import { parseEntry, type SelectionEntries, selectedNamespaces } from "../../../agents/nomad/steering/selection.js";
import { matchesWildcard } from "../../../base/text/wildcard.js";
import { aclPolicy } from "./acl-policy.js";
import { aclName, CONTROLLER_JOB, SIDECAR_JOB, type TokenRole } from "../names.js";

export interface Rights {
  /** Each role has one Consul token, which has the name of the role's first policy. */
  consul: (ConsulAclPolicy & { role: TokenRole })[];
  /** A Nomad policy gets a token if it has a role. */
  nomad: (NomadAclPolicy & { role?: TokenRole })[];
}

export interface RightsInput {
  installId: string;
  datacenter: string;
  namespace: string;
  nomadVersion: string;
  consulHasAcls: boolean;
  nomadHasAcls: boolean;
  hasPlacement: boolean;
  followNamespaces: readonly string[];
  selection: SelectionEntries;
  /** True if every agent knows the capability plan-job. An older client would reject the whole policy. */
  hasPlanCapability: boolean;
  writesMetadata: boolean;
  volumeTask: VolumeTask;
}

/** The group `volumes` gives rebooted clients their sidecar back. It can also create the volumes of new ones. */
export type VolumeTask = "none" | "restores" | "creates";

const READ_JOBS = ["list-jobs", "read-job"];
/** A job plan, which checks for free capacity before a move, needs submit-job or plan-job. */
const MOVE_ALLOCATIONS = [...READ_JOBS, "submit-job", "alloc-lifecycle"];
const MOVE_WITHOUT_SUBMITTING = [...READ_JOBS, "plan-job", "alloc-lifecycle"];

export function rightsOf(input: RightsInput): Rights {
  const { installId, datacenter, consulHasAcls, nomadHasAcls, hasPlacement } = input;
  const roles = hasPlacement ? (["sidecar", "controller"] as const) : (["sidecar"] as const);
  const consul: Rights["consul"] = roles.map((role) => ({
    role,
    name: aclName(installId, role),
    rules: aclPolicy(role === "sidecar" ? "shared" : role, { datacenter }),
  }));
  // A policy of its own, because the controllers read services in other datacenters, but must not write them.
  if (input.selection.include.length > 0)
    consul.push({
      role: "controller",
      name: aclName(installId, "rebalance"),
      rules: aclPolicy("rebalance", {}),
      onlyIn: datacenter,
    });
  return { consul: consulHasAcls ? consul : [], nomad: nomadHasAcls ? [...nomadPolicies(input)] : [] };
}

function* nomadPolicies(input: RightsInput): Generator<Rights["nomad"][number]> {
  const { installId, namespace, nomadVersion, followNamespaces, volumeTask } = input;
  yield {
    name: aclName(installId, "sidecar"),
    rules: rules({ node: input.writesMetadata ? "write" : "read", agent: "read" }, { "*": READ_JOBS }),
    ...(nomadHas("agentReadByIdentity", nomadVersion)
      ? { workload: { namespace, jobId: SIDECAR_JOB } }
      : { role: "sidecar" }),
  };
  if (input.hasPlacement) {
    const grant = (patterns: readonly string[], capabilities: readonly string[]) =>
      Object.fromEntries(patterns.map((pattern) => [pattern, capabilities]));
    const { granted, withheld } = namespacesToRebalance(input.selection);
    // Nomad applies only the closest block to a namespace, so each block has all the capabilities that it needs.
    const namespaces = {
      ...grant(["*", ...withheld], READ_JOBS),
      ...grant(granted, input.hasPlanCapability ? MOVE_WITHOUT_SUBMITTING : MOVE_ALLOCATIONS),
      ...grant(followNamespaces, MOVE_ALLOCATIONS),
      [namespace]: [...MOVE_ALLOCATIONS, "read-logs"],
    };
    // Nomad before 2.0.4 plans no job for a workload identity, so the controllers need a token.
    yield {
      name: aclName(installId, "controller"),
      rules: rules({ node: "write", agent: "read" }, namespaces),
      role: "controller",
    };
  }
  if (volumeTask !== "none") {
    const capabilities = [
      "read-job",
      "host-volume-read",
      ...(nomadHas("evaluateJobPermission", nomadVersion) ? ["evaluate-job"] : []),
      ...(volumeTask === "creates" ? ["host-volume-create"] : []),
    ];
    yield {
      name: aclName(installId, "volumes"),
      rules: rules({ node: "read" }, { [namespace]: capabilities }),
      workload: { namespace, jobId: CONTROLLER_JOB, group: "volumes" },
    };
  }
}

/** Returns the patterns of the selected namespaces, and the names of the namespaces that an exception takes out of them. */
export function namespacesToRebalance(selection: SelectionEntries) {
  const excepted = selection.except.map(parseEntry).flatMap(({ namespace, jobId }) => (jobId === "*" ? namespace : []));
  const granted = selectedNamespaces(selection).filter(
    (pattern) => !excepted.some((exception) => matchesWildcard(exception, pattern)),
  );
  // Only the block of an exact name is sure to be closer than any wildcard's.
  const withheld = excepted.filter(
    (name) => !name.includes("*") && granted.some((pattern) => matchesWildcard(pattern, name)),
  );
  return { granted, withheld };
}

/** Returns true if the controllers' Nomad token may stop allocations in the namespace. */
export function mayMoveIn(name: string, input: Pick<RightsInput, "namespace" | "followNamespaces" | "selection">) {
  const { granted, withheld } = namespacesToRebalance(input.selection);
  const isGranted = granted.some((pattern) => matchesWildcard(pattern, name)) && !withheld.includes(name);
  return isGranted || [input.namespace, ...input.followNamespaces].includes(name);
}

function rules(policies: Readonly<Record<string, string>>, namespaces: Readonly<Record<string, readonly string[]>>) {
  return [
    ...Object.entries(policies).map(([resource, policy]) => `${resource} { policy = "${policy}" }\n`),
    ...Object.entries(namespaces).map(
      ([name, capabilities]) =>
        `namespace ${JSON.stringify(name)} { capabilities = ${JSON.stringify(capabilities)} }\n`,
    ),
  ].join("");
}
