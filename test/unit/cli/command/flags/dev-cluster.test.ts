import { jest } from "@jest/globals";
import { listNodes } from "../../../../../src/api/client/client.js";
import { GrpcApi } from "../../../../../src/api/server/grpc-server.js";
import { devClusterWarning, refuseDevCluster } from "../../../../../src/cli/command/flags/dev-cluster.js";
import type { SidecarFlags } from "../../../../../src/cli/command/flags/sidecar-flags.js";
import { grpcOptions } from "../../../../harness/api-options.js";

describe.each([
  { sidecar: "`hypercore dev`", isDevCluster: true, warnings: 1, outcome: /add --consul[^]*add --grpc-addr 127/ },
  { sidecar: "a real cluster", isDevCluster: false, warnings: 0, outcome: /^allowed$/ },
])("beside a sidecar of $sidecar", ({ isDevCluster, warnings, outcome }) => {
  const server = new GrpcApi(grpcOptions({ isDevCluster }));
  let address: string;
  beforeAll(async () => void (address = `127.0.0.1:${(await server.start()).port}`));
  afterAll(() => server.close(0));
  afterEach(() => void jest.restoreAllMocks());

  test(`devClusterWarning: prints ${warnings} warnings for two reads`, async () => {
    const stderr = jest.spyOn(process.stderr, "write").mockReturnValue(true);
    const options = { address, onDevCluster: devClusterWarning(true) };
    await listNodes(options);
    await listNodes(options);
    expect(stderr).toHaveBeenCalledTimes(warnings);
  });

  test(`refuseDevCluster: ${isDevCluster ? "names both flags" : "allows the change"}`, async () => {
    const check = refuseDevCluster({ "grpc-addr": address } as SidecarFlags, true);
    expect(await check.then(() => "allowed", String)).toMatch(outcome);
  });
});
