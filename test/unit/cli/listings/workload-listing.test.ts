import { beaconId } from "../../../../src/beacon/records/keys.js";
import { workloadListing } from "../../../../src/cli/listings/workload-listing.js";
import { bareView, fullView } from "../../../harness/node-views.js";
import { identity, NOW_MS, verifiedState, workload } from "../../../harness/records.js";

describe("workloadListing", () => {
  test("lists nodes with their aligned workloads and marks unknown values", () => {
    const workloads = [
      workload(1),
      {
        ...workload(2),
        job: "日本",
        namespace: "batch",
        taskGroup: "g",
        status: "pending",
        createdAtMs: NOW_MS - 7_300_000,
      },
    ];
    const nodes = [fullView({ view: { state: verifiedState({ node: "node-1", workloads }) } }), bareView("node-9")];
    expect(workloadListing(nodes, NOW_MS)).toBe(`IBRL Cluster Nodes:
==================

Node: 5f3a2b1c-0000-4000-8000-000000000001
  Name:            node-1
  Address:         192.0.2.1
  Datacenter:      dc1
  Beacon ID:       ${beaconId(identity(1).publicKey)}
  Trust:           pinned
  Alive:           yes
  Workloads:       2
    00000001  web-1/app     running  1 min
    00000002  batch:日本/g  pending  2 h

Node: 9e8d7c6b-0000-4000-8000-000000000000
  Name:            node-9
  Address:         192.0.2.99
  Datacenter:      dc1
  Beacon: Not available
  Trust:           no-sidecar
  Alive:           unknown
  Workloads:       unknown
`);
  });

  test("lists workloads that are not running last, and marks those of a down node as stale", () => {
    const away = fullView({
      view: { alive: false, state: verifiedState({ node: "node-1", workloads: [workload(1)] }) },
    });
    const lost = {
      id: "ibrl-1",
      allocationId: "a",
      node: "node-1",
      status: "lost",
      reason: "Nomad cannot reach node-1",
      sinceMs: NOW_MS - 60_000,
      exitCode: undefined,
      decisionId: "d",
      passedOver: [],
    } as const;
    const text = workloadListing([away], NOW_MS, [lost]);
    expect(text).toContain("web-1/app  was running  1 min\n");
    expect(text).toMatch(
      /\nWorkloads that do not run:\n {4}ibrl-1 {2}lost {2}node-1 {2}1 min {2}Nomad cannot reach node-1\n$/,
    );
    expect(workloadListing([away], NOW_MS, "no answer")).toContain("Workloads that do not run: unknown. no answer\n");
  });
});
