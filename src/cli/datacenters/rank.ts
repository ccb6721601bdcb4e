/** Reads several datacenters for `policy rank`, and ranks their nodes together. */
import { locateTargets } from "../../features/placement/targets/locate.js";
import { lookUpInstances } from "../../features/placement/targets/look-up.js";
import { selectorsOf, servicesOf } from "../../features/placement/targets/target.js";
import { decideAcrossDatacenters } from "../../policy/across-datacenters.js";
import type { Policies } from "../../policy/decide.js";
import { readCluster } from "../sources/consul-reader.js";
import type { WanSource } from "../sources/source.js";
import { readWan } from "./wan-reader.js";

/** Rejects like readWan(), and with WasmPolicyError. */
export async function rankDatacenters(
  { consul, trust, wanted }: WanSource,
  policies: Policies,
  job: string | undefined,
) {
  const wan = await readWan(consul, wanted, async (datacenter, signal) => {
    const [nodes, instances] = await Promise.all([
      readCluster(consul, { datacenter, trust, signal }),
      lookUpInstances({ consul }, selectorsOf(policies), { datacenter, signal }),
    ]);
    return { nodes, services: servicesOf(locateTargets(instances, { nodes })) };
  });
  return { wan, decision: await decideAcrossDatacenters({ ...wan, policies, request: { job }, nowMs: Date.now() }) };
}
