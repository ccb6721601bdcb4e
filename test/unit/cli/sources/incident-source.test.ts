import { readIncidents } from "../../../../src/cli/sources/incident-source.js";
import type { ClusterSource } from "../../../../src/cli/sources/source.js";
import { listPrefix } from "../../../../src/features/incidents/store/documents.js";
import { dayKey } from "../../../../src/features/zone-history/day.js";
import { rosterKey } from "../../../../src/sidecar/view/roster.js";
import { KvStore } from "../../../harness/kv-store.js";

describe("readIncidents", () => {
  test("reports an unsigned value among the incidents, but not the roster or the zones' history", async () => {
    const unsigned = `${listPrefix("ams")}2026-03-01-0badf00d`;
    const keys = [rosterKey("ams"), `${rosterKey("ams")}-clients`, dayKey("ams", 0), unsigned];
    const consul = new KvStore();
    for (const key of keys) await consul.kvPut(key, "{}");
    const source = { endpoint: { kind: "consul", consul } } as unknown as ClusterSource;
    expect((await readIncidents(source, { sinceMs: 0 })).invalidKeys).toEqual([unsigned]);
  });
});
