/** Reads several datacenters for `policy rank`, and ranks their nodes together. */
import { readTargets, targetSourceOf } from "../../../features/placement/targets/read-targets.js";
import { selectorsOf, servicesOf } from "../../../features/placement/targets/target.js";
import { decideAcrossDatacenters } from "../../../policy/across-datacenters.js";
import type { Policies } from "../../../policy/decide.js";
import { readCluster } from "../../sources/consul-reader.js";
import type { WanSource } from "../../sources/source.js";
import { readWan } from "../../sources/wan-reader.js";

/** Rejects like readWan(), and with WasmPolicyError. */
export async function rankDatacenters(
  { consul, trust, wanted }: WanSource,
  policies: Policies,
  job: string | undefined,
) {
  const wan = await readWan(consul, wanted, async (datacenter, signal) => {
    const nodes = await readCluster(consul, { datacenter, trust, signal });
    const targets = await readTargets(targetSourceOf({ consul }), selectorsOf(policies), { nodes, datacenter, signal });
    return { nodes, services: servicesOf(targets) };
  });
  return { wan, decision: await decideAcrossDatacenters({ ...wan, policies, request: { job }, nowMs: Date.now() }) };
}
