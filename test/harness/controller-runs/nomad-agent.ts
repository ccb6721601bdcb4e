/** Answers a controller's calls to Nomad with Nomad's own JSON, so that the real client decodes every response. */
import type { HttpCall } from "../../../src/agents/http.js";
import { type NodeMeta, NomadError } from "../../../src/agents/nomad/api.js";
import { connectNomad, type NomadConnection } from "../../../src/agents/nomad/connect.js";
import { nomadSettingsFrom } from "../../../src/agents/nomad/settings.js";
import type { Allocation } from "./allocation.js";
import type { JobSpec } from "./generate.js";
import type { ModelClient, ModelGroup } from "./model-nomad.js";
import { allocationJson, clientJson, jobJson, listedClientJson, listedJobJson, nomadChecksJson } from "./nomad-json.js";
import type { Process } from "./process.js";
import { registrationsOf } from "./registry.js";
import type { World } from "./world.js";

/** A client tells the servers of new metadata after this time. */
const METADATA_DELAY_MS = 8_000;
/** A blocking query notices a fault after at most this time. */
const BLOCKING_STEP_MS = 15_000;

interface PlannedGroup {
  Name: string;
  Count: number;
  Constraints: { LTarget?: string; RTarget: string }[] | null;
}

export function connectModelNomad(process: Process): NomadConnection {
  const { world } = process;
  const http = process.httpClient(async (call) => {
    throwIfUnavailable(process, call);
    // Only the lists of spawned workloads are watched, and those stay empty.
    for (let leftMs = parseInt(call.query?.["wait"] ?? "0"); leftMs > 0; leftMs -= BLOCKING_STEP_MS) {
      await world.time.sleep(Math.min(leftMs, BLOCKING_STEP_MS), call.signal);
      throwIfUnavailable(process, call);
    }
    return new NomadRequest(world, call, process.name).respond();
  });
  return connectNomad(nomadSettingsFrom({}), { http });
}

function throwIfUnavailable({ world: { faults }, node, signal }: Process, call: HttpCall): void {
  const { operation, path } = call;
  if (signal.aborted || call.signal?.aborted) throw new NomadError("aborted", operation, "aborted");
  if (faults.has("dead Nomad agent", node))
    throw new NomadError("unreachable", operation, "cannot reach Nomad", { errno: "ECONNREFUSED" });
  if (faults.has("revoked Nomad token")) throw new NomadError("permission", operation, "Forbidden", { status: 403 });
  if (faults.has("no Nomad leader") && path !== "/v1/agent/members")
    throw new NomadError("no-leader", operation, "No cluster leader", { status: 500 });
}

class NomadRequest {
  constructor(
    private readonly world: World,
    private readonly call: HttpCall,
    private readonly caller: string,
  ) {}

  respond(): unknown {
    const { nomad, timeline } = this.world;
    const { method = "GET", path, query = {} } = this.call;
    const id = /\/(?:job|node|allocation)\/([^/]+)/.exec(path)?.[1] ?? "ID";
    switch (`${method} ${path.replace(id, "ID")}`) {
      case "GET /v1/agent/members":
        return { ServerRegion: "global", Members: [{ Status: "alive", Tags: { region: "global", build: "1.11.3" } }] };
      case "GET /v1/nodes":
        // Every client meets the requirements of every job.
        if (query["filter"]?.startsWith("not (")) return [];
        return nomad.clients.filter(({ isSpare }) => !isSpare).map(listedClientJson);
      case "GET /v1/node/ID":
        return clientJson(this.#client(id));
      case "POST /v1/node/ID/eligibility":
        return this.#setEligibility(id);
      case "POST /v1/client/metadata":
        return this.#setMetadata();
      case "GET /v1/jobs":
        return this.#selected(nomad.jobs.map((job) => listedJobJson(job, nomad)));
      case "PUT /v1/jobs":
        return this.#refuse("conflict", "Enforcing job modify index: job does not exist");
      case "GET /v1/job/ID":
        return jobJson(this.#job(id), nomad);
      case "GET /v1/job/ID/deployment": {
        const job = this.#job(id);
        const deployment = nomad.deployments.get(job);
        const covered = nomad.groupsOf(job).filter(({ spec }) => deployment?.covers(spec.name));
        return {
          Status: deployment?.status,
          TaskGroups: Object.fromEntries(covered.map(({ spec }) => [spec.name, {}])),
        };
      }
      case "PUT /v1/job/ID/plan":
        return this.#plan(id);
      case "GET /v1/job/ID/allocations": {
        const job = this.#job(id);
        return nomad.allocations
          .filter(({ placed }) => placed.group.job === job)
          .map((one) => allocationJson(one, nomad, true));
      }
      case "GET /v1/job/ID/services":
        return nomad
          .groupsOf(this.#job(id))
          .flatMap((group) => (group.spec.checks === "nomad" ? nomad.live(group) : []))
          .flatMap((one) => registrationsOf(one, timeline.nowMs).map(() => ({ AllocID: one.placed.id })));
      case "GET /v1/allocations":
        return this.#selected(
          nomad.allocations.map((one) => allocationJson(one, nomad, query["task_states"] !== "false")),
        );
      case "GET /v1/client/allocation/ID/checks":
        this.#reach(this.#allocation(id).placed.client);
        return nomadChecksJson(this.#allocation(id), timeline.nowMs);
      case "POST /v1/allocation/ID/stop":
        return this.#stop(this.#allocation(id));
      default:
        throw new Error(`The model of Nomad lacks ${method} ${path}`);
    }
  }

  #stop(allocation: Allocation) {
    const { nomad, timeline, onStop } = this.world;
    timeline.add(this.caller, `STOPS ${allocation.label}`);
    if (allocation.isLive) onStop(allocation);
    nomad.stop(allocation);
    nomad.reconcile(nomad.groupOf(allocation));
    this.world.afterStop?.();
    return {};
  }

  #plan(id: string) {
    const { nomad } = this.world;
    // The test of the token's permissions plans a job that does not exist.
    if (!nomad.jobs.some((job) => job.id === id)) return { FailedTGAllocs: null };
    const failed = this.#body<{ Job: { TaskGroups: PlannedGroup[] } }>().Job.TaskGroups.filter((planned) => {
      const group = nomad.groups.find(({ spec }) => planned.Name.startsWith(spec.name)) as ModelGroup;
      const isSameGroup = planned.Name === group.spec.name;
      const allowedIds = planned.Constraints?.find(({ LTarget }) => LTarget === "${node.unique.id}")?.RTarget;
      const clients = nomad
        .feasible(group, { isSameGroup })
        .filter((client) => allowedIds?.includes(nomad.clients[client]?.id ?? "") ?? true);
      return clients.length < planned.Count - (isSameGroup ? nomad.live(group).length : 0);
    });
    return { FailedTGAllocs: Object.fromEntries(failed.map(({ Name }) => [Name, {}])) };
  }

  #setEligibility(id: string) {
    const { nomad, timeline } = this.world;
    const client = nomad.clients.find((one) => one.id === id) ?? this.#refuse("server", "node not found");
    const isEligible = this.#body<{ Eligibility: string }>().Eligibility === "eligible";
    if (isEligible && client.isDraining) this.#refuse("server", "the node is draining");
    if (isEligible === client.isEligible) return {};
    nomad.changeClient(client, { isEligible });
    client.eligibilityEvents.push({ isEligible, index: client.modifyIndex, atMs: timeline.nowMs });
    return {};
  }

  #setMetadata() {
    const { nomad, time } = this.world;
    const { NodeID, Meta } = this.#body<{ NodeID: string; Meta: NodeMeta }>();
    const client = this.#client(NodeID);
    this.#reach(client.index);
    time.after(METADATA_DELAY_MS, () => {
      const meta = new Map(client.meta);
      for (const [key, value] of Object.entries(Meta)) {
        if (value === null) meta.delete(key);
        else meta.set(key, value);
      }
      nomad.changeClient(client, { meta });
    });
    return { Meta };
  }

  /** Applies the parameters `namespace`, `prefix` and `filter`. */
  #selected<Entry extends { ID: string; Namespace: string }>(entries: readonly Entry[]): Entry[] {
    const { namespace = "default", prefix = "", filter } = this.call.query ?? {};
    // No update fails in the model, so no job can be stuck.
    if (filter?.startsWith("Stable == false")) return [];
    // The filter of a selection has the form `KEYS or (A and B)`.
    const alternatives = (filter ? filter.split(/ or \((Type == .*)\)$/, 2) : []).map((one) =>
      one.split(" and ").map(parseCondition),
    );
    return entries
      .filter(({ ID, Namespace }) => ID.startsWith(prefix) && (namespace === "*" || namespace === Namespace))
      .filter((entry) => !filter || alternatives.some((tests) => tests.every((test) => test(entry))));
  }

  #job(id: string): JobSpec {
    const { namespace = "default" } = this.call.query ?? {};
    const job = this.world.nomad.jobs.find((one) => one.id === id && one.namespace === namespace);
    return job ?? this.#refuse("not-found", "job not found");
  }

  #client(id: string): ModelClient {
    return this.world.nomad.clients.find((one) => one.id === id) ?? this.#refuse("not-found", "node not found");
  }

  #allocation(id: string): Allocation {
    const allocation = this.world.nomad.allocations.find(({ placed }) => placed.id === id);
    return allocation ?? this.#refuse("not-found", "alloc not found");
  }

  /** The servers forward a call below /v1/client to that client's agent. */
  #reach(client: number): void {
    const { faults } = this.world;
    if (faults.isDead(client) || faults.has("dead Nomad agent", client)) this.#refuse("not-found", "No path to node");
  }

  #body<T>(): T {
    return JSON.parse(String(this.call.body)) as T;
  }

  #refuse(code: NomadError["code"], message: string): never {
    throw new NomadError(code, this.call.operation, message);
  }
}

/** Parses one condition of a filter. Nomad filters whole allocations, whose `Job.Type` is the list's `JobType`. */
function parseCondition(text: string): (entry: Record<string, unknown>) => boolean {
  const keys = [...text.matchAll(/"(\w+)" in Meta/g)].map(([, key = ""]) => key);
  if (keys.length > 0) return (entry) => keys.some((key) => key in (entry["Meta"] as object));
  const choices = /^\((.*)\)$/.exec(text)?.[1]?.split(" or ").map(parseCondition);
  if (choices !== undefined) return (entry) => choices.some((test) => test(entry));
  const [, field, operator, value = ""] = /^([\w.]+) (==|!=|matches) "([^"]*)"$/.exec(text) ?? [];
  if (field === undefined) throw new Error(`The model of Nomad lacks the filter ${text}`);
  return (entry) => {
    const actual = entry[field.replace(".", "")];
    if (typeof actual !== "string") throw new Error(`The model of Nomad cannot filter by ${field}`);
    return operator === "matches" ? new RegExp(value).test(actual) : (actual === value) === (operator === "==");
  };
}
