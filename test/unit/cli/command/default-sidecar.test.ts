/** Runs a command whose user has named no sidecar, and looks at what reaches the program at the default address. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync } from "node:fs";
import { hostname } from "node:os";
import { join } from "node:path";
import { jest } from "@jest/globals";
import { type Config, Flags } from "@oclif/core";
import type { Credentials } from "../../../../src/api/guard/caller.js";
import { GrpcApi } from "../../../../src/api/server/grpc-server.js";
import { defaultSidecarRules } from "../../../../src/cli/command/default-sidecar.js";
import { type SourceFlags, sourceFlags } from "../../../../src/cli/command/flags/flags.js";
import type { HostRole } from "../../../../src/cli/command/host-role.js";
import { PlainCommand } from "../../../../src/cli/command/plain-command.js";
import { withSource } from "../../../../src/cli/sources/source.js";
import { DEV_FOLDER_PREFIX, RunFolder } from "../../../../src/dev/run-folder.js";
import { grpcOptions } from "../../../harness/api-options.js";
import { type Behaviour, MisbehavingServer, respondWithJson } from "../../../harness/misbehaving-server.js";
import { someGuard } from "../../../harness/some-guard.js";

const NOMAD_TOKEN = "7c1d9e42-55aa-4b0e-9f31-0d6e8a2b4c77";
/** No test sends a packet to these addresses. */
const [FAR_ADDRESS, FAR_IPV6_ADDRESS] = ["203.0.113.41", "2001:db8::41"];
const CLOSED_PORT = "127.0.0.1:1";

const agent = (name: string, address: string, bindAddress = "0.0.0.0") =>
  respondWithJson(
    JSON.stringify({
      Config: { NodeName: name, NodeID: "3e9a51c0", Datacenter: "fra", Version: "1.16.3", Server: false },
      DebugConfig: { BindAddr: bindAddress },
      Member: { Addr: address },
      Stats: { serf_lan: { intent_queue: "0", event_queue: "0", query_queue: "0", members: "3", left: "0" } },
    }),
  );

let address: string;
let sidecar: GrpcApi;
let consul: MisbehavingServer;
/** The Nomad token of each read that has reached the default address. */
let tokens: (string | undefined)[];
/** The number of calls of any kind that have reached it. */
let calls: number;
let stderr: string;

async function startSidecar({ isDevCluster = false } = {}): Promise<void> {
  const guard = someGuard();
  guard.admitReader = async ({ nomadToken }: Credentials) => void tokens.push(nomadToken);
  sidecar = new GrpcApi(grpcOptions({ guard, isDevCluster, onResponse: () => void (calls += 1) }));
  address = `127.0.0.1:${(await sidecar.start()).port}`;
}

beforeEach(async () => {
  [tokens, calls, stderr] = [[], 0, ""];
  jest.spyOn(process.stderr, "write").mockImplementation((text) => Boolean((stderr += String(text))));
  consul = new MisbehavingServer();
  await consul.start();
});
afterEach(async () => {
  jest.restoreAllMocks();
  await Promise.all([sidecar.close(0), consul.stop()]);
});

interface Setup {
  /** The agent at a local CONSUL_HTTP_ADDR. */
  agent?: Behaviour;
  variables?: Record<string, string>;
  argv?: string[];
  isPolicyCommand?: boolean;
  /** A role that depends on the test machine's sockets is given. host-role.test.ts tests how it is found. */
  role?: HostRole;
}

async function parse({ agent, variables, argv = [], isPolicyCommand = false }: Setup): Promise<SourceFlags> {
  if (agent !== undefined) consul.behave = agent;
  const local = agent && { CONSUL_HTTP_ADDR: `127.0.0.1:${consul.port}` };
  jest.replaceProperty(process, "env", { NOMAD_TOKEN, ...local, ...variables });
  class Command extends PlainCommand {
    static override id = "policy:rank";
    static override flags = {
      ...sourceFlags,
      "grpc-addr": Flags.string({ env: "IBRL_GRPC_ADDR", default: address }),
      record: Flags.boolean(),
      strict: Flags.boolean(),
      "fail-on": Flags.string(),
    };
    protected override readonly acceptsLocalAgent = isPolicyCommand;
    async run() {
      return (await this.parse(Command)).flags;
    }
  }
  const config = { bin: "hypercore", runHook: async () => ({ successes: [], failures: [] }) };
  return new Command(argv, config as unknown as Config).run();
}

/** Returns the kind of source that the command chooses, after reading it if it is the sidecar, or else the error. */
async function read(setup: Setup): Promise<string> {
  const flags = await parse(setup);
  const { role } = setup;
  const needs = { usesConsul: "automatic", acceptsLocalAgent: false, changesCluster: false, taskAdvice: "" } as const;
  if (role !== undefined)
    Object.assign(
      flags,
      defaultSidecarRules(flags, needs, async () => role),
    );
  return withSource(flags, async (source) => {
    if (source.endpoint.kind === "sidecar") await source.read(new AbortController().signal, () => {});
    return source.endpoint.kind;
  }).catch((error: Error) => error.message);
}

const WORKSTATIONS: [string, Setup][] = [
  ["another host", { variables: { CONSUL_HTTP_ADDR: `https://${FAR_ADDRESS}:8501` } }],
  ["another host with IPv6", { variables: { CONSUL_HTTP_ADDR: `[${FAR_IPV6_ADDRESS}]:8500` } }],
  ["a tunnel", { agent: agent("vault-3", FAR_ADDRESS) }],
];

describe("defaultSidecarRules", () => {
  beforeEach(() => startSidecar());

  test.each(WORKSTATIONS)("with Consul at %s, reads Consul and calls nothing", async (_, setup) => {
    expect([await read(setup), calls]).toEqual(["consul", 0]);
  });

  test.each([
    ["--strict", "add --consul"],
    ["--fail-on=degraded", "add --consul"],
    ["--record", "nomad alloc exec ALLOC /local/hypercore policy rank"],
  ])("on a workstation, %s calls nothing and says what to name", async (flag, advice) => {
    for (const [, setup] of WORKSTATIONS) {
      const message = await read({ ...setup, argv: [flag] });
      expect(message).toContain("name it with --grpc-addr");
      expect(message).toContain(advice);
    }
    expect(calls).toBe(0);
  });

  test("without Consul, and with Nomad on another host, calls nothing and says what to name", async () => {
    expect(await read({ role: "nomad-workstation" })).toMatch(/--grpc-addr[^]*set CONSUL_HTTP_ADDR/);
    expect(calls).toBe(0);
  });

  test("on a workstation, sends the token to an address that a flag or a variable names", async () => {
    const variables = { CONSUL_HTTP_ADDR: FAR_ADDRESS };
    await read({ variables, argv: [`--grpc-addr=${address}`] });
    await read({ variables: { ...variables, IBRL_GRPC_ADDR: address } });
    expect(tokens).toEqual([NOMAD_TOKEN, NOMAD_TOKEN]);
  });

  test.each<[string, Setup]>([
    ["has an address of this host", { agent: agent("vault-3", "127.0.0.9") }],
    ["is behind NAT, and has this host's name", { agent: agent(hostname(), FAR_ADDRESS) }],
    ["is behind NAT, and binds an address of this host", { agent: agent("vault-3", FAR_ADDRESS, "127.0.0.9") }],
    ["is here, but Nomad is not", { agent: agent("vault-3", "127.0.0.9"), variables: { NOMAD_ADDR: FAR_ADDRESS } }],
  ])("if the agent %s, sends the token to the sidecar", async (_, setup) => {
    expect([await read(setup), tokens, stderr]).toEqual(["sidecar", [NOMAD_TOKEN], ""]);
  });

  test("if the host's role is unknown, reads the sidecar without the token, and says so", async () => {
    expect([await read({ role: "unknown" }), tokens]).toEqual(["sidecar", [undefined]]);
    expect(stderr).toContain(`To send it, add --grpc-addr ${address}.`);
  });

  test.each([
    { command: "a policy command", isPolicyCommand: true, outcome: /^consul$/ },
    { command: "any other command", isPolicyCommand: false, outcome: /^no sidecar answers/ },
  ])("on a node whose sidecar is down, $command ends with $outcome", async ({ isPolicyCommand, outcome }) => {
    await sidecar.close(0);
    expect(await read({ agent: agent("vault-3", "127.0.0.9"), isPolicyCommand })).toMatch(outcome);
  });

  test.each<[string, boolean, Setup]>([
    ["nothing", true, {}],
    ["--grpc-addr", false, { argv: [`--grpc-addr=${CLOSED_PORT}`] }],
    ["IBRL_GRPC_ADDR", false, { variables: { IBRL_GRPC_ADDR: CLOSED_PORT } }],
    ["--record", false, { argv: ["--record"] }],
  ])("with %s, uses Consul after the sidecar's refusal: %s", async (_, usesConsul, setup) => {
    expect((await (await parse(setup)).usesConsulIfRefused?.()) ?? false).toBe(usesConsul);
  });
});

describe("defaultSidecarRules beside a program that says that it is `hypercore dev`", () => {
  const variables = { CONSUL_HTTP_ADDR: FAR_ADDRESS };
  beforeEach(() => startSidecar({ isDevCluster: true }));

  /** Records a process of this user as the local cluster's sidecar. */
  async function withOwnDevCluster(act: () => Promise<void>): Promise<void> {
    const run = RunFolder.create(DEV_FOLDER_PREFIX);
    const node = join(run.path, "node-1");
    mkdirSync(node);
    const words = ["sidecar", `--grpc-bind-addr=${address}`, `${node}/sidecar`];
    const child = spawn(process.execPath, ["-e", "console.log(); process.stdin.resume()", ...words]);
    // Until the program runs, its command line in /proc can be empty.
    await once(child.stdout, "data");
    run.record(Number(child.pid));
    try {
      await act();
    } finally {
      await run.remove();
    }
  }

  test("calls nothing if this user has started no local cluster", async () => {
    expect([await read({ variables }), calls]).toEqual(["consul", 0]);
  });

  test("reads the user's local cluster with a warning, and without the real cluster's token", () =>
    withOwnDevCluster(async () => {
      expect([await read({ variables }), tokens]).toEqual(["sidecar", [undefined]]);
      expect(stderr).toMatch(/^warning: reading the local cluster.*add --consul\.\n$/);
    }));

  test("refuses to change the user's local cluster", () =>
    withOwnDevCluster(async () => {
      expect(await read({ variables, argv: ["--record"] })).toMatch(/Nothing was changed[^]*add --grpc-addr 127/);
      expect(tokens).toEqual([]);
    }));

  test("does not turn to Consul's default address after a refusal", async () => {
    expect(await (await parse({})).usesConsulIfRefused?.()).toBe(false);
  });
});
