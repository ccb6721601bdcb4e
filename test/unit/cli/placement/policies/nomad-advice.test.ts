import { NomadError } from "../../../../../src/agents/nomad/api.js";
import { nomadAdvice } from "../../../../../src/cli/placement/policies/nomad-advice.js";

describe("nomadAdvice", () => {
  test.each([
    ["unreachable", true],
    ["permission", false],
    ["too-large", false],
  ] as const)("blames NOMAD_ADDR for the error %s: %s", (code, isBlamed) => {
    expect(nomadAdvice(new NomadError(code, "jobs", ""), "read-job").includes("NOMAD_ADDR")).toBe(isBlamed);
  });
});
