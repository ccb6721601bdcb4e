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
});
