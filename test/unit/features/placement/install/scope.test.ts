import type { ClientDetails } from "../../../../../src/agents/nomad/admin/clients.js";
import {
  installScope,
  type InstallScope,
  isNewObstacle,
  obstacleOf,
} from "../../../../../src/features/placement/install/scope.js";

const CAPABLE = {
  hasExecDriver: true,
  consulDatacenter: "dc1",
  architecture: "amd64",
  hasVolumePlugin: true,
  volumes: new Map(),
} as unknown as ClientDetails;
const SCOPE: InstallScope = { datacenters: ["*"], pool: "all", excluded: [], state: "volume", downloads: [] };

describe("obstacleOf", () => {
  // Released installs have stored these literals, and a watchdog of release 0.16 compares them. Do not update them with a rewording.
  test.each<[string, Partial<ClientDetails>, Partial<InstallScope>]>([
    ["lacks the driver exec", { hasExecDriver: false }, {}],
    ["has no Consul agent", { consulDatacenter: undefined }, {}],
    ["is in the Consul datacenter dc2", { consulDatacenter: "dc2" }, {}],
    ["needs a tarball for riscv64", { architecture: "riscv64" }, {}],
    ["needs --url, because an upload needs the dynamic host volumes of Nomad 1.10", { hasVolumePlugin: false }, {}],
    [
      "lacks the host volume hypercore-ibrl-state",
      { hasVolumePlugin: false },
      { downloads: [{ architecture: "amd64" }] },
    ],
  ])('returns the stored text "%s" word for word, which is known by its code', (text, change, scope) => {
    const client = { ...CAPABLE, pool: "edge", ...change };
    const { code = "", reason } = obstacleOf(client, "dc1", { ...SCOPE, ...scope }) ?? {};
    expect(reason).toBe(text);
    const isNewAfter = (known: object) =>
      isNewObstacle(client, code, installScope.read({ ...SCOPE, knownObstacles: [{ pool: "edge", ...known }] }));
    const stored = [{ reason }, { code, reason: "has other words" }, { code: "other", reason }];
    expect(stored.map(isNewAfter)).toEqual([false, false, true]);
  });
});
