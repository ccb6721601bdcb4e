import { join } from "node:path";
import { NOTICE_KINDS, type WatchdogState } from "../../../../../src/beacon/records/codecs/watchdog-codec.js";
import type { DependencyOutage } from "../../../../../src/beacon/trust/node-view.js";
import { FailureNotices } from "../../../../../src/features/incidents/notify/failure-notices.js";
import { NoticeFile } from "../../../../../src/features/incidents/notify/notice-file.js";
import { Notifier } from "../../../../../src/features/incidents/notify/notifier.js";
import { every } from "../../../../../src/runtime/loops.js";
import { silentLogger as logger } from "../../../../harness/loggers.js";
import { bareView, fullView } from "../../../../harness/node-views.js";
import { NOW_MS, verifiedState } from "../../../../harness/records.js";
import { tempDir } from "../../../../harness/temp-dir.js";
import { VirtualTime } from "../../../../harness/virtual-time.js";

const OUTAGE: DependencyOutage = { source: "consul-servers", reason: "no-leader", sinceMs: NOW_MS, forMs: 0 };
const REVOKED: DependencyOutage = { ...OUTAGE, reason: "refused", detail: "Consul does not know the ACL token" };
const HEALTHY = { report: {} as WatchdogState, outages: [] as DependencyOutage[] };
const NO_LEADER = { report: { leaderlessSinceMs: NOW_MS } };
const evictedFor = (...jobs: string[]) => ({
  report: { evictions: jobs.map((job) => ({ job, count: 1, first: ["db-1"] })) },
});
const noticeOf = (kind: string, first = ["api"]) => ({
  report: { notices: [{ kind, count: first.length, first, sinceMs: NOW_MS, reason: "" }] },
});

const FAILURES = [
  { id: "no-placement-leader", failure: NO_LEADER },
  { id: "sidecar-evicted-logs", failure: evictedFor("logs") },
  { id: "token-revoked-web-1", failure: { outages: [REVOKED] } },
  ...NOTICE_KINDS.map((id) => ({ id, failure: noticeOf(id) })),
];

function sidecar(stateDir = tempDir("notices-")) {
  const clock = new VirtualTime(NOW_MS);
  const received: string[] = [];
  let { outages } = HEALTHY;
  let state = verifiedState();
  let running = new AbortController();
  const start = ({ isWriter }: { isWriter: boolean }) => {
    running.abort();
    running = new AbortController();
    const deps = { clock, sender: () => ({ node: "web-1" }), outages: () => outages };
    const notifier = new Notifier({
      logger,
      random: () => 0.5,
      post: async ({ status, id }) => void received.push(`${status} ${id}`),
      onSent: async () => {},
      onResult: () => {},
      ...deps,
    });
    if (isWriter) notifier.offer([]);
    const view = fullView();
    const nodes = async () => [{ ...view, state }, bareView("api")];
    const notices = new FailureNotices({ notifier, nodes, file: new NoticeFile({ stateDir, logger }), ...deps });
    void notifier.run(running.signal);
    void every(clock, 5_000, () => notices.round())(running.signal);
  };
  /** Returns the messages that the webhook gets meanwhile. */
  const live = async (minutes: number, world: Partial<typeof HEALTHY>) => {
    outages = world.outages ?? [];
    state = verifiedState(world.report);
    await clock.pass(minutes * 60_000);
    return received.splice(0);
  };
  start({ isWriter: true });
  return { start, live };
}

describe("FailureNotices", () => {
  describe.each(FAILURES)("for $id", ({ id, failure }) => {
    test("sends one message and one resolution, although the fix restarts the sender and ends its lease", async () => {
      const { start, live } = sidecar();
      expect(await live(10, failure)).toEqual([`firing ${id}`]);
      start({ isWriter: false });
      expect(await live(3, failure)).toEqual([]);
      expect(await live(3, HEALTHY)).toEqual([`resolved ${id}`]);
      start({ isWriter: true });
      expect(await live(3, HEALTHY)).toEqual([]);
    });

    test("sends nothing from a sidecar that is not the writer", async () => {
      const { start, live } = sidecar();
      start({ isWriter: false });
      expect(await live(5, failure)).toEqual([]);
    });
  });

  test.each(FAILURES.filter(({ id }) => id !== "ranks-frozen" && id !== "clients-held"))(
    "sends nothing for a short $id",
    async ({ failure }) => {
      const { live } = sidecar();
      for (const world of [failure, HEALTHY, failure, HEALTHY]) expect(await live(1, world)).toEqual([]);
    },
  );

  test("adds no wait to the leader's for frozen ranks, and sends one message if they thaw briefly", async () => {
    const { live } = sidecar();
    expect(await live(0.25, noticeOf("ranks-frozen"))).toEqual(["firing ranks-frozen"]);
    for (const world of [HEALTHY, noticeOf("ranks-frozen")]) expect(await live(1, world)).toEqual([]);
  });

  test("sends nothing for an early notice, which only the status line shows", async () => {
    const { live } = sidecar();
    const due = noticeOf("ranks-frozen");
    const early = { report: { notices: due.report.notices.map((notice) => ({ ...notice, isEarly: true as const })) } };
    expect(await live(8, early)).toEqual([]);
    expect(await live(0.25, due)).toEqual(["firing ranks-frozen"]);
  });

  test("does not take an outage of Consul for the end of a failure", async () => {
    const { live } = sidecar();
    await live(3, NO_LEADER);
    expect(await live(10, { outages: [OUTAGE] })).toEqual([expect.stringMatching(/^firing consul-/)]);
    expect(await live(1, HEALTHY)).toEqual([expect.stringMatching(/^resolved consul-/)]);
    expect(await live(5, NO_LEADER)).toEqual([]);
  });

  test("sends one message for a kind, however its names change, and none for a kind of a later release", async () => {
    const { live } = sidecar();
    expect(await live(3, noticeOf("later-kind"))).toEqual([]);
    expect(await live(3, noticeOf("move-blocked"))).toEqual(["firing move-blocked"]);
    expect(await live(5, noticeOf("move-blocked", ["shop", "web"]))).toEqual([]);
  });

  test("does not resolve waiting clients while restarted watchers time them anew", async () => {
    const { live } = sidecar();
    await live(3, noticeOf("clients-waiting"));
    expect(await live(10, { report: { newClients: { count: 1, first: ["api"] } } })).toEqual([]);
    expect(await live(3, HEALTHY)).toEqual(["resolved clients-waiting"]);
  });

  test("tells of each evicting job, even if the state directory cannot be written", async () => {
    const { live } = sidecar(join(tempDir("notices-"), "missing"));
    expect(await live(3, evictedFor("logs"))).toEqual(["firing sidecar-evicted-logs"]);
    expect(await live(3, evictedFor("logs", "proxy"))).toEqual(["firing sidecar-evicted-proxy"]);
    expect(await live(3, evictedFor("proxy"))).toEqual(["resolved sidecar-evicted-logs"]);
  });
});
