import type { ClientDetails } from "../../../../../src/agents/nomad/admin/clients.js";
import { type InstallScope, reasonIncapable } from "../../../../../src/features/placement/install/scope.js";

const CAPABLE = {
  hasExecDriver: true,
  consulDatacenter: "dc1",
  architecture: "amd64",
  hasVolumePlugin: true,
  volumes: new Map(),
} as unknown as ClientDetails;
const SCOPE: InstallScope = { datacenters: ["*"], pool: "all", excluded: [], state: "volume", downloads: [] };

describe("reasonIncapable", () => {
  // Released installs have stored these literals. Do not update them with a rewording.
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
  ])('returns the stored text "%s" word for word', (text, client, scope) => {
    expect(reasonIncapable({ ...CAPABLE, ...client }, "dc1", { ...SCOPE, ...scope })).toBe(text);
  });
});
