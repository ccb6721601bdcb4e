import type { ClientDetails } from "../../../../src/agents/nomad/admin/clients.js";
import { tellStatusLine } from "../../../../src/cli/install/apply/apply.js";
import type { Connections } from "../../../../src/cli/install/connections.js";
import { readStoredScope } from "../../../../src/features/placement/install/stored-scope.js";
import { client, DOWNLOAD, planned } from "../../../harness/install-plans.js";
import { KvStore } from "../../../harness/kv-store.js";

describe("tellStatusLine", () => {
  test("stores each obstacle that a plan has named once, and keeps it in both forms of the scope", async () => {
    const consul = new KvStore();
    const install = async (newClientsJoin: boolean, ...others: ClientDetails[]) => {
      const plan = planned({ clients: [client("a"), ...others] }, { downloads: [DOWNLOAD], datacenters: ["lis-a"] });
      await tellStatusLine({ consul, datacenter: "lis" } as unknown as Connections, { ...plan, newClientsJoin });
      return (await readStoredScope(consul, "lis", {}))?.scope?.knownObstacles;
    };
    const down = client("down", { hasExecDriver: false, isReady: false });
    const outside = client("outside", { hasExecDriver: false, datacenter: "lis-b" });
    expect(await install(true, down, outside)).toEqual([]);

    const windows = ["w1", "w2"].map((name) => client(name, { pool: "windows", hasExecDriver: false }));
    const lacksExec = { pool: "windows", reason: "lacks the driver exec" };
    expect(await install(false, ...windows)).toEqual([lacksExec]);
    expect(await install(true, client("arm", { architecture: "arm64" }))).toEqual([
      lacksExec,
      { pool: "default", reason: "needs a tarball for arm64" },
    ]);
  });
});
