import { NomadError } from "../../../../../src/agents/nomad/api.js";
import type { JobName } from "../../../../../src/agents/nomad/job-name.js";
import { decodeMovableJob } from "../../../../../src/agents/nomad/steering/jobs.js";
import { withSelection } from "../../../../../src/agents/nomad/steering/selection.js";
import type { Incident } from "../../../../../src/beacon/incidents/incident.js";
import { LeaderMessages } from "../../../../../src/features/incidents/notify/leader-messages.js";
import type { Message } from "../../../../../src/features/incidents/notify/messages.js";
import { ledgerKey } from "../../../../../src/features/placement/leader/ledger-key.js";
import { NodeReports } from "../../../../../src/features/steering/notices/node-reports.js";
import { nodeReportsKey } from "../../../../../src/features/steering/notices/stored-node-reports.js";
import {
  type AllocationMove,
  encodeLedger,
  type LedgerAction,
  type LedgerEntry,
} from "../../../../../src/features/steering/ledger.js";
import type { StayReason } from "../../../../../src/features/steering/moves/stay-reason.js";
import type { Stay } from "../../../../../src/features/steering/moves/stay.js";
import { KvStore } from "../../../../harness/kv-store.js";

const START_MS = Date.UTC(2031, 2, 9, 4);
const MINUTE_MS = 60_000;
const RECOVERED = "It has been good for five minutes.";
const SELECTION = { include: ["shop"], except: ["shop/ledger"], targetServices: [] };
const { signal } = new AbortController();

function incidentOf(id: string, node: string, times: { sinceMs: number; untilMs?: number }): Incident {
  const finding = { kind: "loss", scope: "host", level: "bad", nodes: [node], links: 4 } as const;
  return { id, finding, level: "bad", occurrences: 1, lastSinceMs: times.sinceMs, actions: [], ...times };
}

/** A placement leader and the incidents' writer, which share Consul's KV. */
class Cluster {
  readonly consul = new KvStore();
  incidents = [incidentOf("0badc0de", "web-7", { sinceMs: START_MS - 2 * MINUTE_MS })];
  moves: AllocationMove[] = [];
  stays: Stay[] = [];
  running: (JobName & { id: string; group: string })[] = [];
  isNomadDown = false;
  #notes: LedgerEntry[] = [];
  readonly #actions: LedgerAction[] = [];
  readonly #jobs = new Map<string, object>();
  readonly #queued: Message[] = [];
  #nowMs = START_MS;
  #leader = this.#newLeader();
  readonly #sender = new LeaderMessages({
    consul: this.consul,
    notifier: { isSender: true, queue: (message) => void this.#queued.push(message) },
    sender: () => ({ node: "web-1", datacenter: "eu" }),
    incidents: () => this.incidents,
    clock: { nowMs: () => this.#nowMs },
  });

  changeLeader(): void {
    this.#leader = this.#newLeader();
  }

  takeOut(node: string, isDryRun = false): void {
    const fields = { node, atMs: this.#nowMs, reason: `${node} loses packets.`, isDryRun };
    this.#notes.push({ ...fields, clientId: `id-${node}`, phase: "ineligible", clientIndex: 1, lastDrain: "" });
    this.#actions.push({ ...fields, what: "ineligible" });
  }

  release(node: string, reason: string, what = "eligible"): void {
    this.#notes = this.#notes.filter((note) => note.node !== node);
    this.#actions.push({ node, atMs: this.#nowMs, what, reason, isDryRun: false });
  }

  move(jobId: string, more: Partial<LedgerAction> = {}): AllocationMove {
    const allocation = { namespace: "shop", jobId, group: "web", allocationId: `moved-${this.#actions.length}` };
    const move = { atMs: this.#nowMs, node: "web-7", goal: "faulty", ...allocation };
    this.#actions.push({ ...move, what: "moved", reason: "", isDryRun: false, outcome: "done", ...more });
    return { ...move, phase: "replacing", isStopped: true };
  }

  /** Runs an allocation on the node. The planner has a `reason` only for a job that it might move. */
  run(name: string, { reason, job, group }: { reason?: StayReason; job?: object; group?: object } = {}): void {
    const [namespace = "", jobId = ""] = name.split("/");
    const id = `running-${this.running.length}`;
    const TaskGroups = [{ Name: "web", Count: 2, ...group }];
    this.#jobs.set(jobId, { Namespace: namespace, ID: jobId, Version: 0, Type: "service", TaskGroups, ...job });
    this.running.push({ namespace, jobId, id, group: "web" });
    if (reason) this.stays.push({ namespace, jobId, allocationId: id, group: "web", goal: "faulty", reason });
  }

  async messagesWithin(minutes: number): Promise<Message[]> {
    const ledger = { notes: this.#notes, actions: this.#actions, moves: this.moves };
    await this.consul.kvPut(ledgerKey("eu"), encodeLedger(ledger));
    for (let round = 0; round < 3 * minutes; round++) {
      this.#nowMs += MINUTE_MS / 3;
      await this.#leader.round(signal);
      await this.#sender.round(signal);
    }
    return this.#queued.splice(0);
  }

  /** Returns the lines of each message, without the marks of inline code. */
  async linesWithin(minutes: number): Promise<string[][]> {
    return (await this.messagesWithin(minutes)).map(({ text }) => text.replaceAll("`", "").split("\n"));
  }

  #newLeader(): NodeReports {
    const get = async ({ jobId }: JobName) => withSelection(decodeMovableJob(this.#jobs.get(jobId)), SELECTION);
    const allocationsOn = async () => {
      if (this.isNomadDown) throw new NomadError("unreachable", "allocations", "Cannot reach Nomad.");
      return this.running;
    };
    return new NodeReports({
      consul: this.consul,
      nomad: { allocationsOn },
      planner: { stays: () => this.stays, jobs: { get } },
      leads: () => "eu",
      stillLeads: async () => true,
      clock: { nowMs: () => this.#nowMs },
    });
  }
}

describe("the messages about an ineligible node", () => {
  test("say once which jobs have left and which stay, and once that the node is back", async () => {
    const cluster = new Cluster();
    cluster.takeOut("web-7");
    cluster.move("cart");
    cluster.move("api");
    cluster.move("elsewhere", { node: "web-2" });
    cluster.moves = [cluster.move("api")];
    cluster.run("default/worker");
    cluster.run("default/worker");
    cluster.run("default/hypercore-ibrl-controller");
    cluster.run("shop/stock", { reason: { code: "no-room", obstacles: ["memory exhausted"] } });
    expect(await cluster.linesWithin(4)).toEqual([]);
    cluster.moves = [];
    expect(await cluster.linesWithin(30)).toEqual([
      [
        "INFO in eu: IBRL has made web-7 ineligible in Nomad, so it gets no new allocations.",
        "web-7 loses packets.",
        "IBRL has moved these allocations off it: 2 of shop/api and 1 of shop/cart.",
        expect.stringMatching(/^Still there: 2 of worker\. IBRL may not move the job\. .* --rebalance, or add /),
        "Still there: 1 of shop/stock. No node has room for another allocation: memory exhausted.",
        "The change was made at 04:00:00 UTC. Details: hypercore cluster faults --id 0badc0de",
      ],
    ]);
    cluster.release("web-7", RECOVERED);
    expect(await cluster.linesWithin(90)).toEqual([
      [
        "INFO in eu: IBRL has made web-7 eligible in Nomad again, after 34 min.",
        RECOVERED,
        "IBRL kept it ineligible from 04:00:00 to 04:34:00 UTC. Details: hypercore cluster faults --id 0badc0de",
      ],
    ]);
    expect(Buffer.from(cluster.consul.entries.get(nodeReportsKey("eu"))?.value ?? []).toString()).toBe(
      '{"reports":[]}',
    );
  });

  test("are corrected once if a job that stayed leaves later", async () => {
    const cluster = new Cluster();
    cluster.takeOut("web-7");
    cluster.run("shop/front", { reason: { code: "closed-client", nodes: ["web-3"], isContainers: false } });
    const [first] = await cluster.messagesWithin(25);
    expect(first?.text).toContain("IBRL has moved no allocation off it.");
    [cluster.running, cluster.stays] = [[], []];
    cluster.moves = [cluster.move("front")];
    expect(await cluster.messagesWithin(2)).toEqual([]);
    cluster.move("front");
    cluster.moves = [];
    expect(await cluster.messagesWithin(30)).toMatchObject([
      { id: first?.id, text: expect.stringContaining("off it: 2 of `shop/front`.\nNo job is left there") },
    ]);
  });

  test.each<[string, Parameters<Cluster["run"]>[1], RegExp]>([
    ["shop/ledger", {}, /--rebalance-except excludes the job/],
    ["shop/import", { job: { Type: "batch" } }, /moves only service jobs/],
    ["default/mail", { job: { Meta: { ibrl_leave_bad_hosts: "false" } } }, /turns such moves off/],
    ["default/mail", { job: { Meta: { ibrl_rebalance: "dry-run" } } }, /in a dry run/],
    ["default/cron", { job: { Meta: { ibrl_rebalance: "true" } }, group: { Count: 1 } }, /A single allocation is down/],
    ["shop/files", { group: { EphemeralDisk: { SizeMB: 9_000 } } }, /--rebalance skips the group.* shop\/files/],
    ["shop/api", { reason: { code: "paused" } }, /An operator has paused all moves/],
    ["shop/api", { reason: { code: "from-a-later-release" } as unknown as StayReason }, /cluster explain shows why/],
  ])("say why %s stays, with %j", async (name, parts, reason) => {
    const cluster = new Cluster();
    cluster.takeOut("web-7");
    cluster.run(name, parts);
    expect((await cluster.linesWithin(2))[0]?.[3]).toMatch(reason);
  });

  test("wait for a job that is about to leave, and for Nomad, but for ten minutes at most", async () => {
    const [waiting, blind] = [new Cluster(), new Cluster()];
    waiting.run("shop/api", { reason: { code: "deploying" } });
    blind.isNomadDown = true;
    for (const [cluster, text] of [
      [waiting, "Still there: 1 of shop/api. The move waits until the job's deployment has ended."],
      [blind, "Nomad has not shown which allocations stay there."],
    ] as const) {
      cluster.takeOut("web-7");
      expect(await cluster.linesWithin(10)).toEqual([]);
      expect(await cluster.linesWithin(1)).toEqual([expect.arrayContaining([text])]);
    }
  });

  test("are not repeated if a leader hands the node back at its stop, and the next one takes it out again", async () => {
    const cluster = new Cluster();
    cluster.takeOut("web-7");
    expect(await cluster.messagesWithin(3)).toHaveLength(1);
    cluster.release("web-7", "The placement leader stopped.");
    cluster.changeLeader();
    expect(await cluster.messagesWithin(1)).toEqual([]);
    cluster.takeOut("web-7");
    expect(await cluster.messagesWithin(20)).toEqual([]);
    cluster.release("web-7", "The placement leader stopped.");
    cluster.changeLeader();
    expect(await cluster.messagesWithin(3)).toMatchObject([{ finding: { kind: "node-released", sinceMs: START_MS } }]);
  });

  test("come in order if an operator takes over before the moves have ended", async () => {
    const cluster = new Cluster();
    cluster.takeOut("web-7");
    cluster.moves = [cluster.move("api", { outcome: "failed" })];
    await cluster.messagesWithin(2);
    cluster.release("web-7", "An operator has drained it.", "left-to-operator");
    const [first, second] = await cluster.linesWithin(1);
    expect(first).toContain("These replacements have failed: 1 of shop/api.");
    expect(second?.slice(0, 2)).toEqual([
      "INFO in eu: IBRL now leaves the eligibility of web-7 in Nomad to the operator.",
      "An operator has drained it.",
    ]);
  });

  test("give a second fault its own IDs, its own incident and only its own moves", async () => {
    const cluster = new Cluster();
    cluster.takeOut("web-7");
    cluster.move("api");
    const messages = await cluster.messagesWithin(5);
    cluster.release("web-7", RECOVERED);
    messages.push(...(await cluster.messagesWithin(40)));
    cluster.incidents = [
      incidentOf("0badc0de", "web-7", { sinceMs: START_MS - 2 * MINUTE_MS, untilMs: START_MS }),
      incidentOf("5eed5eed", "web-7", { sinceMs: START_MS + 43 * MINUTE_MS }),
      incidentOf("07e70de5", "web-2", { sinceMs: START_MS + 44 * MINUTE_MS }),
    ];
    cluster.takeOut("web-7");
    messages.push(...(await cluster.messagesWithin(5)));
    expect(new Set(messages.map(({ id }) => id)).size).toBe(3);
    expect(messages[2]).toMatchObject({ status: "info", finding: { scope: "host", incidentId: "5eed5eed" } });
    expect(messages[2]?.text).toContain("IBRL has moved no allocation off it.");
  });

  test("are joined for many nodes, and absent in a dry run", async () => {
    const cluster = new Cluster();
    cluster.takeOut("dry-1", true);
    for (let i = 1; i <= 100; i++) cluster.takeOut(`web-${i}`);
    const lines = await cluster.linesWithin(5);
    expect(lines.map(([first]) => first)).toEqual([expect.stringMatching(/made 100 nodes ineligible .* 95 more\.$/)]);
  });
});
