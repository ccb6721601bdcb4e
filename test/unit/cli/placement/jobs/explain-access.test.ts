import { jest } from "@jest/globals";
import { ConsulError } from "../../../../../src/agents/consul/api.js";
import { AgentHttp } from "../../../../../src/agents/http.js";
import { NomadError } from "../../../../../src/agents/nomad/api.js";
import { ApiError } from "../../../../../src/api/messages/api-error.js";
import { onlyNomadNote } from "../../../../../src/cli/placement/jobs/explain-access.js";
import { findRankedJob, type JobSource } from "../../../../../src/cli/placement/jobs/ranked-job.js";
import { clusterFactsOf } from "../../../../../src/features/steering/explain/job-reader.js";

const COMMAND = { baseFlags: {}, flags: {} };

afterEach(() => void jest.restoreAllMocks());

test("onlyNomadNote suggests --consul if no sidecar answers, but not if Consul does not", () => {
  const noSidecar = new ApiError("unreachable", "127.0.0.1:8000", "no sidecar answers at 127.0.0.1:8000");
  expect(onlyNomadNote(noSidecar, COMMAND)).toMatch(/^Only Nomad was read.*no sidecar answers.*\n.*add --consul/);
  expect(onlyNomadNote(new ConsulError("unreachable", "kv", "cannot reach Consul"), COMMAND)).not.toContain("--consul");
});

test("findRankedJob asks Nomad at its default address beside --consul, and names the variable if that fails", async () => {
  jest.replaceProperty(process, "env", {});
  jest.spyOn(AgentHttp.prototype, "call").mockImplementation(function (this: AgentHttp) {
    return Promise.reject(new NomadError("unreachable", "job", `cannot reach Nomad at ${this.address}`));
  });
  const source = { endpoint: { kind: "consul" }, facts: clusterFactsOf([], []) } as JobSource;
  expect(await findRankedJob("web", "shop", source)).toMatch(/Nomad at http:\/\/127\.0\.0\.1:4646\n.*NOMAD_ADDR/);
});
