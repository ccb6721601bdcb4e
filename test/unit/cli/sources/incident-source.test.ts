import { readIncidents } from "../../../../src/cli/sources/incident-source.js";
import type { ClusterSource } from "../../../../src/cli/sources/source.js";
import { listPrefix } from "../../../../src/features/incidents/store/documents.js";
import { rosterKey } from "../../../../src/sidecar/view/roster.js";

describe("readIncidents", () => {
  test("reports an unsigned value among the incidents, but not the roster", async () => {
    const unsigned = `${listPrefix("ams")}2026-03-01-0badf00d`;
    const keys = [rosterKey("ams"), `${rosterKey("ams")}-clients`, unsigned];
    const kvList = async () => ({ value: keys.map((key) => ({ key, value: Buffer.from("{}") })) });
    const source = { endpoint: { kind: "consul", consul: { kvList } } } as unknown as ClusterSource;
    expect((await readIncidents(source, { sinceMs: 0 })).invalidKeys).toEqual([unsigned]);
  });
});
