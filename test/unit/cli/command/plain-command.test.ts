import { type Config, Flags } from "@oclif/core";
import { GrpcApi } from "../../../../src/api/server/grpc-server.js";
import { type SourceFlags, sourceFlags } from "../../../../src/cli/command/flags/flags.js";
import { PlainCommand } from "../../../../src/cli/command/plain-command.js";
import { grpcOptions } from "../../../harness/api-options.js";

/** Parses a command line whose default sidecar is at `address`. */
async function parse(address: string, argv: string[]): Promise<SourceFlags> {
  class Command extends PlainCommand {
    static override flags = {
      ...sourceFlags,
      "grpc-addr": Flags.string({ env: "IBRL_GRPC_ADDR", default: address }),
      record: Flags.boolean(),
    };
    async run() {
      return (await this.parse(Command)).flags;
    }
  }
  const config = { bin: "hypercore", runHook: async () => ({ successes: [], failures: [] }) };
  return new Command(argv, config as unknown as Config).run();
}

describe("PlainCommand", () => {
  const { env } = process;
  afterEach(() => void (process.env = env));

  test.each([
    { given: "nothing", usesConsul: true },
    { given: "--grpc-addr", argv: ["--grpc-addr=127.0.0.1:1"], usesConsul: false },
    { given: "IBRL_GRPC_ADDR", variables: { IBRL_GRPC_ADDR: "127.0.0.1:1" }, usesConsul: false },
    { given: "--record", argv: ["--record"], usesConsul: false },
    { given: "the sidecar of `hypercore dev`", isDevCluster: true, usesConsul: false },
  ])(
    "with $given and no variable for Consul, uses Consul after a refusal: $usesConsul, but never for a sidecar that is down",
    async ({ argv = [], variables = {}, isDevCluster = false, usesConsul }) => {
      process.env = { ...variables };
      const server = new GrpcApi(grpcOptions({ isDevCluster }));
      const flags = await parse(`127.0.0.1:${(await server.start()).port}`, argv);
      const result = (await flags.usesConsulIfRefused?.()) ?? false;
      await server.close(0);
      expect([result, flags.fallsBackToConsul]).toEqual([usesConsul, undefined]);
    },
  );
});
