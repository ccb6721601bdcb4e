/** Lists the ACL policies of an install. SECURITY.md says what each right allows. */
import type { NomadAclPolicy } from "../../../agents/nomad/admin/access.js";
import { nomadHas } from "../../../agents/nomad/admin/versions.js";
import { aclPolicy } from "./acl-policy.js";
import { aclName, CONTROLLER_JOB, SIDECAR_JOB, type TokenRole } from "../names.js";

export interface Rights {
  /** Each Consul policy gets a token. */
  consul: { role: TokenRole; name: string; rules: string }[];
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
  writesMetadata: boolean;
  volumeTask: VolumeTask;
}

/** The group `volumes` gives rebooted clients their sidecar back. It can also create the volumes of new ones. */
export type VolumeTask = "none" | "restores" | "creates";

const READ_JOBS = ["list-jobs", "read-job"];
/** A job plan, which checks for free capacity before a move, needs submit-job. */
const MOVE_ALLOCATIONS = [...READ_JOBS, "submit-job", "alloc-lifecycle"];

export function rightsOf(input: RightsInput): Rights {
  const { installId, datacenter, consulHasAcls, nomadHasAcls, hasPlacement } = input;
  const roles = hasPlacement ? (["sidecar", "controller"] as const) : (["sidecar"] as const);
  const consul = roles.map((role) => ({
    role,
    name: aclName(installId, role),
    rules: aclPolicy(role === "sidecar" ? "shared" : role, { datacenter }),
  }));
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
    const followed = Object.fromEntries(followNamespaces.map((name) => [name, MOVE_ALLOCATIONS]));
    const namespaces = { "*": READ_JOBS, ...followed, [namespace]: [...MOVE_ALLOCATIONS, "read-logs"] };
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

function rules(policies: Readonly<Record<string, string>>, namespaces: Readonly<Record<string, readonly string[]>>) {
  return [
    ...Object.entries(policies).map(([resource, policy]) => `${resource} { policy = "${policy}" }\n`),
    ...Object.entries(namespaces).map(
      ([name, capabilities]) =>
        `namespace ${JSON.stringify(name)} { capabilities = ${JSON.stringify(capabilities)} }\n`,
    ),
  ].join("");
}
