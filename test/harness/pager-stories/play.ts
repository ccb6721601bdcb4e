/** Plays a story in virtual time. Three sidecars run the whole incidents feature on one KV store. */
import { Registry } from "prom-client";
import { ConsulError } from "../../../src/agents/consul/api.js";
import type { Finding } from "../../../src/beacon/diagnosis/findings.js";
import { type ClusterHealth, healthForIncidentsOf } from "../../../src/beacon/diagnosis/verdict.js";
import { type LinkView, measuredLinks } from "../../../src/beacon/quality/links.js";
import type { NodeView } from "../../../src/beacon/trust/node-view.js";
import type { Core } from "../../../src/feature.js";
import { createIncidents } from "../../../src/features/incidents/create.js";
import type { Message } from "../../../src/features/incidents/notify/messages.js";
import { type postMessage, statusError, WebhookError } from "../../../src/features/incidents/notify/post.js";
import { clusterObserver } from "../../../src/features/incidents/observer.js";
import { leaseKey, verifyLease } from "../../../src/features/incidents/store/documents.js";
import { KvStore } from "../kv-store.js";
import { identity } from "../records.js";
import { seededRandom } from "../seeded-random.js";
import { VirtualTime } from "../virtual-time.js";
import { isDuring, nameOf, SENDERS, type Story } from "./generate.js";
import { asExpired, msOf, viewsAt } from "./records.js";

/** The receiver has accepted this word on one incident, by itself or in a summary, which may have been shortened. */
export interface Heard {
  minute: number;
  /** The number of the POST. */
  post: number;
  id: string;
  status: string;
  /** The text of the whole POST. */
  text: string;
  finding: Pick<Finding, "scope" | "nodes"> & {
    kind: string;
    sides?: { zone: string | null }[] | null;
    sinceMs: number;
    untilMs?: number | null;
    occurrences?: number;
  };
}

export interface Night {
  /** The story also has the death of the node that turned out to be the writer. */
  story: Story;
  /** The bad findings of each minute. */
  named: Finding[][];
  heard: Heard[];
  /** The deleted keys, and the errors that no trouble of the story explains. */
  damage: string[];
}

export function playStory(story: Story): Promise<Night> {
  return new Stage(structuredClone(story)).play();
}

class Stage {
  readonly #time = new VirtualTime(msOf(0));
  readonly #kv = new KvStore();
  readonly #heard: Heard[] = [];
  readonly #damage: string[] = [];
  /** The node that was the writer when each trouble began. */
  readonly #victims = new Map<string, number>();
  #minute = 0;
  #posts = 0;
  #views: NodeView[] = [];
  #links: LinkView[] = [];
  /** The records change once a minute, so all looks of that minute share one diagnosis. */
  #verdict!: ClusterHealth;

  constructor(private readonly story: Story) {}

  async play(): Promise<Night> {
    const { story } = this;
    const { snapshot, "writer-dies": death } = story.troubles;
    const named: Night["named"] = [];
    const running = new Map<number, AbortController>();
    let saved = new Map(this.#kv.entries);
    for (let minute = 0; minute < story.minutes; this.#minute = minute += 1) {
      for (const [name, { from }] of Object.entries(story.troubles))
        if (from === minute) this.#victims.set(name, this.#writer());
      if (minute === death?.from) {
        story.faults.push({ what: "down", at: { nodes: [this.#writer()] }, ...death });
        running.get(this.#writer())?.abort();
        running.delete(this.#writer());
      }
      if (minute === snapshot?.from) saved = new Map(this.#kv.entries);
      if (minute === snapshot?.until) {
        this.#kv.entries.clear();
        for (const [key, entry] of saved) this.#kv.entries.set(key, entry);
      }
      this.#views = viewsAt(story, minute);
      this.#links = measuredLinks(this.#views, msOf(minute));
      this.#verdict = healthForIncidentsOf({ nodes: this.#views, links: this.#links, silent: [], nowMs: msOf(minute) });
      named.push(this.#verdict.faults.map(({ finding }) => finding).filter(({ level }) => level === "bad"));
      for (const node of SENDERS)
        if (!running.has(node) && !this.#has("writer-dies", node)) running.set(node, this.#start(node));
      await this.#time.pass(60_000);
    }
    for (const stop of running.values()) stop.abort();
    return {
      story,
      named,
      heard: this.#heard,
      damage: [...this.#damage, ...this.#kv.writes.flatMap(({ deleted }) => deleted)],
    };
  }

  #has(trouble: keyof Story["troubles"], node = this.#victims.get(trouble)): boolean {
    return isDuring(this.story.troubles[trouble], this.#minute) && node === this.#victims.get(trouble);
  }

  #writer(): number {
    const { key, value } = this.#kv.entries.get(leaseKey("dc1"))!;
    return SENDERS.map(nameOf).indexOf(verifyLease(key, value)!.record.node);
  }

  #start(node: number): AbortController {
    const webhook = { url: () => new URL("http://chat.test"), format: "full", proxy: undefined } as const;
    let whole: Message[] = [];
    const post: typeof postMessage = async (_, message) => {
      if (message.finding !== null || message.incidents !== undefined)
        whole = (message.incidents ?? [message]) as Message[];
      this.#receive(node, JSON.stringify(message));
      const [minute, number] = [this.#time.monoMs() / 60_000, (this.#posts += 1)];
      for (const { id, status, finding } of whole)
        this.#heard.push({
          minute,
          post: number,
          id,
          status,
          text: message.text,
          finding: finding as Heard["finding"],
        });
    };
    const core = this.#coreOf(node);
    const observe = clusterObserver(core, (inputs) =>
      inputs.nodes === this.#views && inputs.silent.length === 0 ? this.#verdict : healthForIncidentsOf(inputs),
    );
    const { loops } = createIncidents(core, { incidents: true, webhook }, { post, observe });
    const stop = new AbortController();
    // The stories have no gossip members to keep a roster of, no Nomad and no watchdog.
    for (const [name, loop] of Object.entries(loops))
      if (!["roster", "departures", "own failures"].includes(name)) void loop?.(stop.signal);
    return stop;
  }

  #receive(node: number, body: string): void {
    const { maxBodyBytes, refusedNode } = this.story;
    if (this.#has("writer-blocked", node)) throw new WebhookError("timeout", "");
    if (this.#has("receiver-down")) throw statusError(503);
    if (this.#has("receiver-waits")) throw statusError(429, "120");
    if (body.length > maxBodyBytes) throw statusError(413);
    if (refusedNode !== undefined && body.includes(nameOf(refusedNode))) throw statusError(400);
  }

  /** A node with a wrong clock rejects the records of all others, and is not told that its clock is the cause. */
  #coreOf(node: number): Core {
    const time = this.#time;
    const isOff = () => this.#has("writer-clock", node);
    const nodeRef = { node: nameOf(node), datacenter: "dc1" };
    const outages = () => (this.#has("consul-outage") ? [{ source: "consul-servers", reason: "no-leader" }] : []);
    const fail = () => Promise.reject(new ConsulError("no-leader", "kv", ""));
    const consul = new Proxy(this.#kv, {
      get: (kv, call: "kvGet") => (this.#has("consul-outage") ? fail : kv[call].bind(kv)),
    });
    const onResult = (error: Error | undefined) => {
      if (error && !(error instanceof ConsulError || error instanceof WebhookError))
        this.#damage.push(String(error.stack));
    };
    const nowMs = () => time.nowMs() + (isOff() ? this.story.clockOffsetMs : 0);
    return {
      settings: {},
      runtime: {
        clock: { nowMs, monoMs: () => time.monoMs(), sleep: time.sleep.bind(time) },
        random: seededRandom(this.story.seed + node),
        logger: { info: () => {}, warn: () => {} },
        metrics: { registry: new Registry() },
      },
      agents: { consul, consulHealth: { outages, health: () => ({ onResult }) } },
      self: {
        nodeRef,
        signing: { ...nodeRef, identity: identity(node + 1) },
        records: { state: {} },
        problems: new Set(),
      },
      watch: {
        trust: { trustOf: () => ({ by: "pin" }) },
        states: new Map(),
        registry: {},
        peerRecords: { nodes: new Set(SENDERS), statusOf: () => (this.story.smallZone ? "alive" : undefined) },
        demand: { keepAlive: () => {} },
      },
      view: {
        outages,
        peek: async () => (isOff() ? this.#views.map((view, i) => (i === node ? view : asExpired(view))) : this.#views),
        cache: { links: () => (isOff() ? [] : this.#links) },
      },
      diagnosis: {},
    } as unknown as Core;
  }
}
