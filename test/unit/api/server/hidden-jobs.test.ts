/** Tests over real sockets what a server with --private-reads shows. Every job and service here has "secret" in its name. */
import { listCluster } from "../../../../src/api/client/client.js";
import * as definitions from "../../../../src/api/messages/service-definition.js";
import { GrpcApi } from "../../../../src/api/server/grpc-server.js";
import { withoutJobs } from "../../../../src/api/server/hidden-jobs.js";
import { jsonResponse } from "../../../../src/api/server/http-route.js";
import { HttpApi } from "../../../../src/api/server/http-server.js";
import { NOTICE_KINDS } from "../../../../src/beacon/records/codecs/watchdog-codec.js";
import type { NodeState } from "../../../../src/beacon/records/record.js";
import { LinkHistory } from "../../../../src/sidecar/probe/links/link-history.js";
import { type PageState, PageStateCache } from "../../../../src/sidecar/view/live-state.js";
import { grpcOptions, httpOptions } from "../../../harness/api-options.js";
import { linkedView, linkReportAbout, lossyLinkReport } from "../../../harness/links.js";
import { manualClock } from "../../../harness/manual-clock.js";
import { NOW_MS } from "../../../harness/records.js";
import { BEARER, someGuard } from "../../../harness/some-guard.js";

const NOTICES_OF_NODES = ["clients-waiting", "sidecar-missing", "sidecar-lost", "certificate-expiring"];
const secretJob = { id: "a", job: "secret-job", namespace: "secret", taskGroup: "secret", createdAtMs: NOW_MS };
const down = {
  id: "secret",
  name: "secret",
  node: "node-2",
  status: "failed",
  reason: "secret",
  decisionId: "",
} as const;
const jobs: Partial<NodeState> = {
  workloads: [{ ...secretJob, status: "running" }],
  evictions: [{ job: "secret-evictor", count: 1, first: ["node-2"] }],
  downWorkloads: { count: 1, oldest: [{ ...down, sinceMs: NOW_MS }] },
  notices: NOTICE_KINDS.map((kind) => {
    const name = NOTICES_OF_NODES.includes(kind) ? "node-2" : "secret";
    return { kind, count: 1, first: [name], sinceMs: NOW_MS, reason: name };
  }).slice(0, 8),
};
const views = [
  linkedView(1, [linkReportAbout(2), lossyLinkReport(3, 14)], jobs),
  linkedView(2, [linkReportAbout(1)]),
  linkedView(3, [linkReportAbout(1)]),
  linkedView(4, [], jobs, { alive: false }),
];
const shared = { guard: someGuard({ readers: { refusalOf: async () => "no" } }), reader: { list: async () => views } };

describe("HttpApi with --private-reads", () => {
  const history = new LinkHistory();
  const live = new PageStateCache({
    nodes: shared.reader.list,
    outages: () => [],
    history,
    self: () => "node-1",
    evidence: () => [],
    clock: manualClock(NOW_MS),
  });
  const routes = { "/page/new": { methods: ["GET"], read: () => jsonResponse(200, secretJob) } } as const;
  const api = new HttpApi(
    httpOptions({ ...shared, calls: [{ routes }], page: { live, history, nowMs: () => NOW_MS } }),
  );
  let url: string;
  beforeAll(async () => void (url = `http://127.0.0.1:${(await api.start()).port}`));
  afterAll(() => api.close(0));

  async function firstState(headers = {}): Promise<string> {
    let text = "";
    for await (const chunk of (await fetch(`${url}/page/live`, { headers })).body as AsyncIterable<Uint8Array>)
      if ((text += Buffer.from(chunk).toString()).endsWith("\n\n")) break;
    return text.replace("data: ", "");
  }

  test.each(["/list", "/page/new"])("%s needs a credential, and the refusal names the ways on", async (path) => {
    const refused = await fetch(url + path);
    expect([refused.status, await refused.text()]).toEqual([401, expect.stringMatching(/hypercore ui.*X-Nomad-Token/)]);
    expect((await fetch(url + path, { headers: BEARER })).status).toBe(200);
  });

  test.each(["/healthz", "/readyz", "/metrics", "/page/day"])("%s stays open", async (path) => {
    expect((await fetch(url + path)).status).toBe(200);
  });

  test("/page/live has the same nodes, links and faults without a credential, but no job", async () => {
    const [open, full] = [await firstState(), await firstState(BEARER)];
    expect([open.includes("secret"), full.includes("secret-job")]).toEqual([false, true]);
    const [shown, all] = [open, full].map((text) => JSON.parse(text) as PageState) as [PageState, PageState];
    const network = ({ nodes, links, verdict }: PageState) => [
      nodes.map(({ name }) => name),
      links,
      verdict.faults.map(({ finding }) => finding),
      verdict.level,
    ];
    expect(network(shown)).toEqual(network(all));
    expect(shown.verdict.faults).not.toEqual([]);
  });
});

describe("withoutJobs", () => {
  test("hides an incident's service, and its actions in Nomad", () => {
    const incident = { finding: { hint: { type: "target-host", service: "secret" } }, actions: [{ reason: "secret" }] };
    expect(withoutJobs(incident)).toEqual({
      finding: { hint: { type: "target-host", service: "(hidden)" } },
      actions: [],
    });
  });

  test("leaves out a field that is not listed, at any depth", () => {
    const state = { nodes: [{ name: "edge-4", tenants: ["secret"] }], plans: { name: "secret" } };
    // @ts-expect-error The compiler names such a field too.
    expect(withoutJobs(state)).toEqual({ nodes: [{ name: "edge-4" }] });
  });

  test("keeps the node metadata that a silence selects", () => {
    const silence = { target: { meta: { "power-feed": "b" } } };
    expect(withoutJobs(silence)).toEqual(silence);
  });
});

describe("GrpcApi with --private-reads", () => {
  test("lists the nodes only for a caller with a credential", async () => {
    const api = new GrpcApi(grpcOptions(shared));
    const address = `127.0.0.1:${(await api.start()).port}`;
    try {
      await expect(listCluster({ address })).rejects.toMatchObject({ code: "private" });
      expect((await listCluster({ address, headers: { authorization: BEARER.Authorization } })).views).toHaveLength(4);
    } finally {
      await api.close(0);
    }
  });

  test("has no public method, which only the federation server has", () => {
    const services = Object.entries(definitions).filter(([name]) => name.endsWith("Definition"));
    const open = services.filter(([, methods]) => JSON.stringify(methods).includes('"access":"public"'));
    expect(open.map(([name]) => name)).toEqual(["BeaconNetworkDefinition"]);
  });
});
