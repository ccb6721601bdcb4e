/**
 * Runs `cluster links` as a process against the sidecar's real gRPC server. The command receives signed link reports
 * and joins them itself.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { Ajv2020 } from "ajv/dist/2020.js";
import { pino } from "pino";
import type { NodeView } from "../../src/beacon/trust/node-view.js";
import type { SignedLinkReport } from "../../src/beacon/records/record.js";
import { formatHostPort } from "../../src/api/guard/bind-address.js";
import { GrpcApi } from "../../src/api/server/grpc-server.js";
import { workloadApi } from "../../src/features/pinned-workloads/api/calls.js";
import { someGuard } from "../harness/some-guard.js";
import { someWorkloads } from "../harness/some-workloads.js";
import { builtProject, type Finished, runCli } from "../harness/built-cli.js";
import {
  bothEnds,
  coordinateAt,
  type Fate,
  linkReportAbout,
  linkedView,
  recordOf,
  reflectorLinkReport,
} from "../harness/links.js";

let nodes: NodeView[] = [];
let api: GrpcApi;
let address: string;

beforeAll(async () => {
  builtProject();
  const reader = { list: async () => nodes };
  api = new GrpcApi({
    bind: { host: "127.0.0.1", port: 0 },
    insecureBind: false,
    guard: someGuard(),
    calls: [workloadApi(someWorkloads())],
    reader,
    logger: pino({ level: "silent" }),
  });
  address = formatHostPort(await api.start());
  api.setServing(true);
});
afterAll(() => api.close(1_000));
beforeEach(() => {
  const now = Date.now();
  const probes = bothEnds(Array.from<Fate>({ length: 64 }).fill("back"));
  const during: Partial<SignedLinkReport> = { startMs: now - 60_000, endMs: now };
  nodes = [
    linkedView(1, [linkReportAbout(2, { ...during, outgoing: recordOf(probes.sender, 64) })], {
      issuedAtMs: now,
      coordinate: coordinateAt(1),
    }),
    linkedView(2, [reflectorLinkReport(1, recordOf(probes.reflector, 64), during)], { issuedAtMs: now }),
    linkedView(3, [], { issuedAtMs: now, coordinate: coordinateAt(4) }),
  ];
});

const run = (...args: string[]): Promise<Finished> =>
  runCli(["cluster", "links", ...args], { IBRL_GRPC_ADDR: address });

test("cluster links: lists agreed, estimated and unmeasured links", async () => {
  const { code, stdout, stderr } = await run();
  expect({ code, stderr }).toEqual({ code: 0, stderr: "" });
  const rows = stdout.split("\n").map((line) => line.trim().split(/ {2,}/));
  expect(rows[1]?.slice(0, 3)).toEqual(["node-1", "node-2", "10.00 ms"]);
  expect(rows[1]).toContain("agreed");
  expect(rows[2]?.slice(0, 3)).toEqual(["node-1", "node-3", "~3.00 ms"]);
  expect(rows[3]?.slice(0, 3)).toEqual(["node-2", "node-3", "unmeasured"]);
});

test("cluster links NODE: selects by name or key ID prefix, puts that node first, and fails for an unknown node", async () => {
  const links = async (...args: string[]): Promise<unknown> =>
    (JSON.parse((await run("--json", ...args)).stdout) as { links: unknown }).links;
  const expected = [
    { a: { node: "node-2" }, b: { node: "node-1" }, probedBy: "b" },
    { a: { node: "node-2" }, b: { node: "node-3" } },
  ];
  expect(await links("node-2")).toMatchObject(expected);
  expect(await links(nodes[1]?.beacon?.beaconId.slice(0, 6) ?? "")).toMatchObject(expected);
  expect(await run("node-9")).toMatchObject({
    code: 1,
    stderr: expect.stringContaining('There is no node "node-9"') as string,
  });
  expect((await run("--matrix", "node-3")).stdout).toContain("node-1   ~3.00\nnode-2       ?\n");
});

test("cluster links --json: matches its schema", async () => {
  const { stdout, stderr, code } = await run("--json");
  const schema = JSON.parse(readFileSync(join(builtProject(), "schemas/cluster-links.schema.json"), "utf8")) as object;
  const validate = new Ajv2020({ strict: true, allowUnionTypes: true }).compile(schema);
  validate(JSON.parse(stdout));
  expect({ errors: validate.errors, stderr, code }).toEqual({ errors: null, stderr: "", code: 0 });
});

test("cluster links: only counts the unprobed pairs of a large cluster, and lists them with --all", async () => {
  nodes = [...nodes, ...Array.from({ length: 98 }, (_, i) => linkedView(4 + i, [], { issuedAtMs: Date.now() }))];
  const documentOf = async (...args: string[]) =>
    JSON.parse((await run("--json", ...args)).stdout) as { links: object[]; unprobedPairs?: number };
  const [few, all, text] = await Promise.all([documentOf(), documentOf("--all"), run()]);
  expect([few.links.length, few.unprobedPairs]).toEqual([1, 5_049]);
  expect([all.links.length, all.unprobedPairs]).toEqual([5_050, undefined]);
  expect(text.stdout.split("\n")).toHaveLength(4);
  expect(text.stdout).toContain("\n5049 other pairs not probed: --all shows all\n");
  expect((await documentOf("node-1")).unprobedPairs).toBe(99);
});

test("cluster links --strict: omits a node whose state has another node's signature, warns, and exits with 3", async () => {
  const [first, second] = nodes as [NodeView, NodeView];
  nodes[1] = { ...second, ...(first.state === undefined ? {} : { state: first.state }) };
  const { code, stdout, stderr } = await run("--strict");
  expect(code).toBe(3);
  expect(stderr).toContain("warning: node-2: unverified: ");
  expect(stdout).not.toContain("node-2");
});
