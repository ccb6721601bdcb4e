import type { ClientDetails } from "../../../../src/agents/nomad/admin/clients.js";
import { tellStatusLine } from "../../../../src/cli/install/apply/apply.js";
import type { Connections } from "../../../../src/cli/install/connections.js";
import { readStoredScope } from "../../../../src/features/placement/install/stored-scope.js";
import { client, DOWNLOAD, planned } from "../../../harness/install-plans.js";
import { KvStore } from "../../../harness/kv-store.js";
import { keyHex } from "../../../harness/rotations.js";

describe("tellStatusLine", () => {
  let consul: KvStore;
  beforeEach(() => void (consul = new KvStore()));

  const stored = async () => (await readStoredScope(consul, "lis", {}))?.scope?.knownObstacles;
  /** Returns the text of the plan. */
  async function install(others: ClientDetails[], newClientsJoin = true): Promise<string> {
    const cluster = { clients: [client("a"), ...others], knownObstacles: (await stored()) ?? [] };
    const plan = planned(cluster, { downloads: [DOWNLOAD], datacenters: ["lis-a"] });
    await tellStatusLine({ consul, datacenter: "lis" } as unknown as Connections, { ...plan, newClientsJoin });
    return plan.text;
  }

  test("stores each obstacle that a plan has named once, and keeps it in both forms of the scope", async () => {
    const down = client("down", { hasExecDriver: false, isReady: false });
    const outside = client("outside", { hasExecDriver: false, datacenter: "lis-b" });
    await install([down, outside]);
    expect(await stored()).toEqual([]);

    const windows = ["w1", "w2"].map((name) => client(name, { pool: "windows", hasExecDriver: false }));
    const lacksExec = { pool: "windows", code: "no-exec", reason: "lacks the driver exec" };
    await install(windows, false);
    expect(await stored()).toEqual([lacksExec]);
    const text = await install([client("arm", { architecture: "arm64" })]);
    expect(await stored()).toEqual([
      lacksExec,
      { pool: "default", code: "architecture:arm64", reason: "needs a tarball for arm64" },
    ]);
    expect(text).toContain("will not warn about a client in the node pool windows that lacks the driver exec.");
    expect(text).toContain("will not warn about a client in the node pool default that needs a tarball for arm64.");
  });

  test.each([true, false])("stores the sidecars' operator keys if newClientsJoin is %s", async (newClientsJoin) => {
    const operatorKeys = [keyHex(1), keyHex(2)];
    const plan = planned({}, { set: { IBRL_OPERATOR_KEYS: operatorKeys.join(",").toUpperCase() } });
    await tellStatusLine({ consul, datacenter: "lis" } as unknown as Connections, { ...plan, newClientsJoin });
    expect((await readStoredScope(consul, "lis", {}))?.scope).toMatchObject({ operatorKeys });
  });

  test.each([
    ["ends once the client is repaired", [client("b")], 0],
    ["ends once the client is gone", [], 0],
    ["ends if only a client outside the install has it", [client("b", { hasExecDriver: false, datacenter: "x" })], 0],
    ["stays while the client reboots", [client("b", { hasExecDriver: false, isReady: false })], 1],
  ])("an accepted obstacle %s", async (_, later, count) => {
    await install([client("b", { hasExecDriver: false })]);
    const text = await install(later);
    expect(await stored()).toHaveLength(count);
    expect(text.includes("will not warn about")).toBe(count > 0);
  });
});
