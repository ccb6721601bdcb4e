import { consulHealth } from "../../../../../src/features/steering/health/registries.js";

describe("consulHealth", () => {
  test.each([
    { ownPort: 5433, otherPort: 5433, tags: ["v16", "primary"] },
    { ownPort: 5433, otherPort: 6379, tags: ["v16"] },
    { ownPort: 0, otherPort: 0, tags: ["v16"] },
  ])("adds the tags of a program's own registration with the same port: %j", ({ ownPort, otherPort, tags }) => {
    const services = [
      { id: "_nomad-task-7be0-group-ledger", name: "ledger", tags: ["v16"], port: ownPort },
      { id: "ledger/member-2", name: "ledger-role", tags: ["primary"], port: otherPort },
    ];
    expect(consulHealth("7be0", [], { name: "node-1", services, checks: [] }).instances).toMatchObject([
      { service: "ledger", tags },
    ]);
  });

  const OWN = "_nomad-task-7be0-group-web";
  test.each([
    { id: `_service_maintenance:${OWN}`, serviceId: OWN, isMark: false, isInMaintenance: true },
    { id: "_node_maintenance", serviceId: "", isMark: false, isInMaintenance: true },
    { id: `_service_maintenance:${OWN}`, serviceId: OWN, isMark: true, isInMaintenance: false },
    { id: "_service_maintenance:other", serviceId: "other", isMark: false, isInMaintenance: false },
  ])("tells an operator's maintenance from a mark: %j", ({ isInMaintenance, ...check }) => {
    const services = [{ id: OWN, name: "web", tags: [], port: 80 }];
    const checks = [{ ...check, name: "Maintenance", status: "critical" as const }];
    expect(consulHealth("7be0", [], { name: "node-1", services, checks }).rotation).toMatchObject({ isInMaintenance });
  });
});
