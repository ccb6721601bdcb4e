/** Tests the routes that the web UI uses, over real sockets. test/e2e/page.test.ts tests the web UI itself. */
import { readFileSync } from "node:fs";
import { streamLiveState } from "../../../../src/api/server/http-routes.js";
import type { RouteContext } from "../../../../src/api/server/http-route.js";
import { HttpApi } from "../../../../src/api/server/http-server.js";
import type { NodeView } from "../../../../src/beacon/trust/node-view.js";
import { workloadApi } from "../../../../src/features/pinned-workloads/api/calls.js";
import { rankingRoutes } from "../../../../src/features/steering/api/ranking-routes.js";
import { storedRecordsInConsul } from "../../../../src/features/placement/stored-records.js";
import { policyBytesKey, policyHash, policyNameKey, signStoredPolicy } from "../../../../src/policy/stored-policy.js";
import { KvStore } from "../../../harness/kv-store.js";
import { pageRoutes } from "../../../../src/features/placement/api/page-routes.js";
import { JsonEvaluator } from "../../../../src/policy/evaluate/json-evaluator.js";
import { readPolicy } from "../../../../src/policy/file/policy-file.js";
import { LinkHistory } from "../../../../src/sidecar/probe/links/link-history.js";
import { type PageState, PageStateCache } from "../../../../src/sidecar/view/live-state.js";
import { decide } from "../../../../src/policy/decide.js";
import type { NodeAvailability } from "../../../../src/policy/evaluate/candidates.js";
import { signDecision } from "../../../../src/policy/decision/decision-document.js";
import { linkReportAbout, linkedView, lossyLinkReport } from "../../../harness/links.js";
import { bareView } from "../../../harness/node-views.js";
import { identity, NOW_MS } from "../../../harness/records.js";
import { someWorkloads } from "../../../harness/some-workloads.js";
import { httpOptions } from "../../../harness/api-options.js";
import { manualClock } from "../../../harness/manual-clock.js";

const views: NodeView[] = [
  linkedView(1, [linkReportAbout(2), lossyLinkReport(3, 14)]),
  linkedView(2, [linkReportAbout(1)]),
  linkedView(3, [linkReportAbout(1)]),
  bareView("node-4", { detail: "<img src=x onerror=alert(1)>" }),
];
const POLICY = { version: 2, name: "near", mode: "enforce", rules: { max_latency_ms: 30 } };
const decision = async () => {
  const read = readPolicy(Buffer.from(JSON.stringify(POLICY)));
  if (!read.ok) throw new Error("not a policy");
  return signDecision(
    await decide({ nodes: views, policies: { spawn: new JsonEvaluator(read.file) }, nowMs: NOW_MS }),
    { node: "node-1", datacenter: "dc1" },
    identity(1),
  );
};

const clock = manualClock(NOW_MS);
const kv = new KvStore();
let availability: NodeAvailability[];
let api: HttpApi;
let url: string;
let live: PageStateCache;
let shutdown: AbortController;
beforeEach(async () => {
  clock.ms = 0;
  availability = [];
  const history = new LinkHistory();
  history.add(NOW_MS, [["node-1", "node-3", { p50Us: 400, p95Us: 500, toLossRatio: 0.2, fromLossRatio: 0 }]]);
  const stored = await decision();
  shutdown = new AbortController();
  live = new PageStateCache({
    nodes: async () => (shutdown.signal.aborted ? [] : views),
    signal: shutdown.signal,
    outages: () => [],
    history,
    self: () => "node-1",
    evidence: () => [{ kind: "equivocation", node: "node-2", datacenter: "dc1", records: [], seenAtMs: 7 }],
    clock,
  });
  api = new HttpApi(
    httpOptions({
      calls: [
        workloadApi(someWorkloads()),
        {
          routes: rankingRoutes({
            services: async () => new Map(),
            stored: storedRecordsInConsul(kv),
            clientRanks: async () => [],
            availability: async () => availability,
          }),
        },
        {
          routes: pageRoutes({
            stored: { decision: async (id) => (id === stored.id ? Buffer.from(stored.document) : undefined) },
          }),
        },
      ],
      reader: { list: async () => views },
      page: { live, history, nowMs: clock.nowMs },
    }),
  );
  url = `http://127.0.0.1:${String((await api.start()).port)}`;
});
afterEach(() => api.close(0));

describe("HttpApi: web UI", () => {
  test("serves its files with a Content-Security-Policy that forbids other origins and framing", async () => {
    for (const path of ["/", "/page/app.js", "/page/style.css", "/page/icon.svg"]) {
      const response = await fetch(url + path);
      expect(response.status).toBe(200);
      expect(response.headers.get("content-security-policy")).toMatch(
        /^default-src 'none'; script-src 'self'; style-src 'self';.*frame-ancestors 'none'$/,
      );
      expect(response.headers.get("content-security-policy")).not.toContain("unsafe");
      expect((await response.text()).length).toBeGreaterThan(100);
    }
  });

  test.each([
    ["bad", "bad"],
    ["lost", "lost"],
    ["unknown", "any"],
  ])("/page/icon.svg?look=%s serves the icon %s.svg", async (look, icon) => {
    const response = await fetch(`${url}/page/icon.svg?look=${look}`);
    expect(await response.text()).toBe(readFileSync(`src/page/icons/${icon}.svg`, "utf8"));
  });

  test("/page/live sends the current state at once as a server-sent event", async () => {
    const response = await fetch(`${url}/page/live`);
    expect(response.headers.get("content-type")).toBe("text/event-stream");
    const reader = (response.body as ReadableStream<Uint8Array>).getReader();
    const text = Buffer.from((await reader.read()).value ?? []).toString();
    const state = JSON.parse(text.replace(/^data: /, "")) as PageState;
    expect(state).toMatchObject({
      self: "node-1",
      verdict: { isBad: true, bad: [{ what: "loss", from: { name: "node-1" }, to: { name: "node-3" } }] },
      nodes: [
        { name: "node-1" },
        { name: "node-2", evidence: [{ kind: "equivocation", seenAtMs: 7 }] },
        {},
        { name: "node-4", trust: "no-sidecar" },
      ],
    });
    expect(state.links).toMatchObject([
      { a: 0, b: 1, rtt: { p50Us: 10_000 } },
      { a: 0, b: 2, rtt: { p50Us: 10_000 } },
    ]);
    await reader.cancel();
  });

  test("/page/live sends an unchanged state only once, and then comments that keep the connection open", async () => {
    const sent: string[] = [];
    const { stream } = streamLiveState({ page: { live } } as RouteContext);
    await stream?.(
      async (text) => void sent.push(text),
      async () => sent.length < 3,
    );
    expect(sent).toEqual([expect.stringMatching(/^data: \{/), ":\n\n", ":\n\n"]);
  });

  test("PageStateCache keeps its last state while the sidecar shuts down", async () => {
    const last = await live.state();
    clock.ms += 60_000;
    expect(await live.state()).not.toBe(last);
    shutdown.abort();
    clock.ms += 60_000;
    expect((await live.state()).nodes).toHaveLength(views.length);
  });

  test("/page/day returns a link's last 24 hours from its history, in five-minute steps", async () => {
    clock.ms += 600_000;
    const sinceMs = NOW_MS - (NOW_MS % 300_000);
    expect(await (await fetch(`${url}/page/day?a=node-3&b=node-1`)).json()).toEqual({
      steps: [
        {
          sinceMs,
          untilMs: sinceMs + 300_000,
          latencyUs: 393,
          highLatencyUs: 496,
          lossRatio: 0.2,
          isApproximate: true,
        },
      ],
    });
  });

  test("/page/why explains why a workload is on its node and what would move it", async () => {
    const { id } = await decision();
    expect(await (await fetch(`${url}/page/why?decision=${id}&node=node-1`)).json()).toMatchObject({
      why: expect.stringContaining("of 3 nodes by policy near") as string,
      moves: "It moves if its node fails, or if the node breaks a rule for 60 s (latency above 30 ms)",
      others: expect.arrayContaining([
        expect.objectContaining({ node: "node-4", lacks: expect.any(String) as string }),
      ]) as object[],
    });
    expect((await fetch(`${url}/page/why?decision=../../x&node=node-1`)).status).toBe(404);
  });

  test("/page/policies lists stored and shipped policies, and /page/ranking ranks by one of them", async () => {
    const get = async (path: string): Promise<unknown> => (await fetch(`${url}/page/${path}`)).json();
    const bytes = Buffer.from(JSON.stringify(POLICY));
    const record = { name: "ours", hash: policyHash(bytes), sizeBytes: bytes.length, putAtMs: 1, putBy: "" };
    await kv.kvPut(policyBytesKey(record.hash), bytes);
    await kv.kvPut(policyNameKey("ours"), signStoredPolicy({ kind: "file", ...record }, identity(1)));
    expect(await get("policies")).toEqual(
      expect.arrayContaining(["ours", "balanced"].map((name) => ({ name, isRanked: false }))),
    );
    expect(await get("ranking?policy=ours")).toMatchObject({
      nodes: [{ place: "=1" }, { place: "=1" }, { place: "=1" }, { status: "excluded" }],
    });
    expect(await get("ranking?policy=theirs")).toEqual({
      problems: [expect.stringContaining("neither stored nor shipped")],
      nodes: [],
    });
  });

  test("/page/rank ranks the nodes by a policy, and reports the problems of an invalid one", async () => {
    const rank = async (body: string) =>
      (await (await fetch(`${url}/page/rank`, { method: "POST", body })).json()) as {
        problems: string[];
        nodes: { node: string; place?: string }[];
      };
    expect((await rank(JSON.stringify(POLICY))).nodes.map(({ place }) => place)).toEqual(["=1", "=1", "=1", undefined]);
    expect(await rank("{")).toEqual({ problems: [expect.stringMatching(/^line 1: /) as string], nodes: [] });
    expect((await rank(JSON.stringify({ ...POLICY, rules: { max_latency: 3 } }))).problems[0]).toContain("max_latency");
    expect((await rank("[]")).problems).toEqual([expect.stringMatching(/^the policy /)]);
  });

  test("/page/rank leaves out the nodes that cannot run a workload", async () => {
    availability = ["node-1", "node-2", "node-3"].map((node) => ({
      node,
      problem: node === "node-2" ? undefined : "its Nomad client is not eligible",
      load: { jobs: [] },
    }));
    const response = await fetch(`${url}/page/rank`, { method: "POST", body: JSON.stringify(POLICY) });
    expect(await response.json()).toMatchObject({
      nodes: [
        { node: "node-2", place: "1" },
        { node: "node-1", status: "left out", why: "its Nomad client is not eligible" },
        { node: "node-3", status: "left out" },
      ],
    });
  });
});
