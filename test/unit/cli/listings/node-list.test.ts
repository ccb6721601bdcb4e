import stringWidth from "string-width";
import type { Workload } from "../../../../src/beacon/records/record.js";
import { UNLIMITED_WIDTH } from "../../../../src/cli/terminal/columns.js";
import { nodeList } from "../../../../src/cli/listings/node-list.js";
import type { WorkloadStatus } from "../../../../src/features/pinned-workloads/workload-status.js";
import { linkedView } from "../../../harness/links.js";
import { bareView } from "../../../harness/node-views.js";
import { NOW_MS, placedWorkloads, workload } from "../../../harness/records.js";

const at = (columns: number) => ({ columns, color: false });
const [web, db] = placedWorkloads(2, 1) as [Workload, Workload];
const named = (of: Workload, name: string): Workload => ({ ...of, source: { ...of.source!, name } });
const status = (of: Partial<WorkloadStatus>): WorkloadStatus => ({
  id: web.job,
  allocationId: web.id,
  node: "node-1",
  status: "lost",
  reason: "Nomad cannot reach node-1",
  sinceMs: NOW_MS - 5_000,
  exitCode: undefined,
  decisionId: "d",
  passedOver: [],
  ...of,
});
const dead = { alive: false, fault: { what: "node-down", sinceMs: NOW_MS - 9_000 } } as const;

describe("nodeList", () => {
  test("prints one line per node, then one per workload", () => {
    const nodes = [
      linkedView(1, [], { workloads: [named(web, "web"), workload(7)] }, dead),
      linkedView(2, [], { workloads: [db] }),
      bareView("node-9"),
    ];
    expect(nodeList(nodes, at(80), NOW_MS)).toBe(
      [
        "NODE    STATE         WORKLOADS  ADDRESS     BEACON ID",
        `node-1  down 9 s            (2)  192.0.2.1   ${nodes[0]?.beacon?.beaconId ?? ""}`,
        `node-2  not measured          1  192.0.2.2   ${nodes[1]?.beacon?.beaconId ?? ""}`,
        "node-9  no-sidecar            -  192.0.2.99  -",
        "",
        "WORKLOAD   ID        NODE    STATUS         AGE",
        "web        00000001  node-1  was running  1 min",
        "web-7/app  00000007  node-1  was running  1 min",
        "app:1.27   00000002  node-2  running      1 min",
      ].join("\n"),
    );
  });

  const workloadsIn = (text: string): string[] => text.split("\n\n")[1]?.split("\n").slice(1) ?? [];

  test("shows a moved workload only on the node where it runs", () => {
    const nodes = [
      linkedView(1, [], { workloads: [web, workload(7)] }, dead),
      linkedView(2, [], { workloads: [{ ...web, id: "99999999-0" }, workload(7)] }),
    ];
    expect(workloadsIn(nodeList(nodes, at(80), NOW_MS))).toEqual([
      "web-7/app  00000007  node-1  was running  1 min",
      "app:1.27   99999999  node-2  running      1 min",
      "web-7/app  00000007  node-2  running      1 min",
    ]);
  });

  test("shows the status of workloads that are not running and prints a shared reason once", () => {
    const nodes = [linkedView(1, [], { workloads: [web, db] }, dead)];
    const lost = [
      status({ name: "web" }),
      status({ id: db.job, allocationId: undefined, name: "db", status: "waiting" }),
    ];
    expect(workloadsIn(nodeList(nodes, at(80), NOW_MS, lost))).toEqual([
      "web       00000001                   node-1  lost     5 s",
      `db        ${db.job}  node-1  waiting  5 s`,
      "web, db: Nomad cannot reach node-1",
    ]);
    expect(nodeList(nodes, at(80), NOW_MS, "Nomad does not answer")).toMatch(
      /\nWorkloads that do not run: unknown\. Nomad does not answer$/,
    );
  });

  test.each([60, 80, 100, 160, 240])(
    "at %i columns fits every line and keeps name, ID, node, status and age",
    (columns) => {
      const long = "a-name-of-exactly-sixty-four-letters-for-a-workload-that-is-long";
      const nodes = [
        linkedView(1, [], { node: "web-frontend-eu-central-1-0042", workloads: [named(web, long)] }),
        linkedView(2, [], { node: "b", workloads: [{ ...workload(3), job: "集群的第九个节点" }] }),
      ];
      const text = nodeList(nodes, at(columns), NOW_MS);
      for (const line of text.split("\n")) expect(stringWidth(line)).toBeLessThanOrEqual(columns);
      expect(text).toMatch(/\na-name-.* {2}00000001 {2}web-.* {2}running {2}1 min\n/);
      expect(text).toMatch(/\n集群的第九个.* 00000003 {2}b +running {2}1 min$/);
    },
  );

  test("shows the version and policy columns only if they are informative", () => {
    const policy = { id: "balanced@0123456789abcdef", tags: [], enforcement: "enforce" } as const;
    const nodes = [linkedView(1, [], { version: "0.2.0", policy }), linkedView(2, [], { version: "0.3.1" })];
    expect(nodeList(nodes, at(160), NOW_MS)).toMatch(
      /POLICY .* VERSION\n.* balanced@0123456789abcdef \(enforce\) .* 0\.2\.0\n.* 0\.3\.1$/,
    );
    expect(nodeList(nodes.slice(1), at(160), NOW_MS)).not.toMatch(/POLICY|VERSION|DATACENTER/);
    expect(nodeList(nodes.slice(1), at(UNLIMITED_WIDTH), NOW_MS)).toMatch(/DATACENTER .* VERSION\n/);
  });
});
