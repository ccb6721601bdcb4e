/** Runs the shared watch and the real Nomad client in virtual time, against a model of one node's allocations. */
import type { HttpCall, HttpClient } from "../../../../src/agents/http.js";
import { NomadError } from "../../../../src/agents/nomad/api.js";
import { connectNomad } from "../../../../src/agents/nomad/connect.js";
import { nomadSettingsFrom } from "../../../../src/agents/nomad/settings.js";
import { OwnAllocations } from "../../../../src/sidecar/self/own-allocations.js";
import { VirtualTime } from "../../../harness/virtual-time.js";

const NODE_LIST = "/v1/node/n1/allocations";
const REGION_LIST = "/v1/allocations";
const PLACE = { JobID: "job", Namespace: "default", NodeID: "n1", NodeName: "n1", TaskGroup: "group" };
const Job = { Version: 0, Payload: "x".repeat(100_000) };
const SMALL = 3;
const LARGE = 50;

class ModelNode {
  readonly time = new VirtualTime(0);
  readonly allocations = new Map<string, { ID: string; ModifyIndex: number; ClientStatus: string }>();
  /** The path of each response. */
  readonly answered: string[] = [];
  isDown = false;
  delayMs = 0;
  #index = 1;
  #change = new AbortController();
  readonly #own: OwnAllocations;

  constructor(finished: number) {
    for (let i = 0; i < finished; i += 1) this.set(`old-${i}`, "complete");
    const call: HttpClient["call"] = async (request, decode) => {
      const text = JSON.stringify(await this.#respond(request));
      request.onChunk?.(Buffer.from(text));
      return decode({ status: 200, text, headers: { "x-nomad-index": String(this.#index) } });
    };
    const nomad = connectNomad(nomadSettingsFrom({}), { http: { call } as HttpClient });
    this.#own = new OwnAllocations({ nomad, clock: this.time });
  }

  set(ID: string, ClientStatus: string): void {
    this.allocations.set(ID, { ID, ClientStatus, ModifyIndex: ++this.#index });
    this.#change.abort();
    this.#change = new AbortController();
  }

  read(index?: string) {
    return this.#own.read("n1", { index, waitMs: 60_000 });
  }

  async statusOf(id: string) {
    return (await this.read()).value.find((one) => one.id === id)?.clientStatus;
  }

  async #respond({ path, query = {} }: HttpCall): Promise<unknown> {
    if (Number(query["index"]) >= this.#index) await this.time.sleep(parseInt(query["wait"]!), this.#change.signal);
    if (this.delayMs > 0) await this.time.sleep(this.delayMs);
    if (this.isDown) throw new NomadError("no-leader", "allocations", "No cluster leader");
    this.answered.push(path);
    const stubs = [...this.allocations.values()];
    if (path === REGION_LIST) return stubs;
    const whole = stubs.map((stub) => ({ DesiredStatus: "run", CreateTime: 0, ModifyTime: 0, Job, ...PLACE, ...stub }));
    return path === NODE_LIST ? whole : whole.find(({ ID }) => path.endsWith(`/${ID}`));
  }
}

async function afterOneChange(finished: number): Promise<ModelNode> {
  const node = new ModelNode(finished);
  await node.read();
  node.set("first", "running");
  await node.time.pass(2_500);
  node.answered.length = 0;
  return node;
}

describe("OwnAllocations", () => {
  test.each([SMALL, LARGE])("reads a quiet list of %i once in five minutes, for all readers", async (finished) => {
    const node = new ModelNode(finished);
    for (let minute = 0; minute < 11; minute += 1)
      await Promise.all([node.read(), node.read().then(({ index }) => node.read(index)), node.time.pass(60_000)]);
    expect(node.answered).toEqual([NODE_LIST, NODE_LIST, NODE_LIST]);
  });

  test.each([
    { finished: SMALL, withinMs: 200 },
    { finished: LARGE, withinMs: 5_000 },
  ])("tells a waiting reader of each change of $finished within $withinMs ms", async ({ finished, withinMs }) => {
    const node = await afterOneChange(finished);
    for (const status of ["pending", "running", "complete"]) {
      const waiting = node.read((await node.read()).index);
      await node.time.pass(0);
      node.set("new", status);
      await node.time.pass(withinMs);
      const list = await Promise.race([waiting, Promise.resolve(undefined)]);
      expect(list?.value.at(-1)).toMatchObject({ id: "new", clientStatus: status });
    }
    expect(node.answered.includes(REGION_LIST)).toBe(finished === LARGE);
  });

  test("polls a large, busy list twelve times a minute, and reads each short allocation once", async () => {
    const node = await afterOneChange(LARGE);
    const ids = ["a", "b", "c", "d"];
    for (const id of ids) {
      node.set(id, "complete");
      await node.time.pass(15_000);
    }
    expect(node.answered.filter((path) => path === REGION_LIST)).toHaveLength(12);
    expect(node.answered.filter((path) => path !== REGION_LIST)).toEqual(ids.map((id) => `/v1/allocation/${id}`));
    expect((await node.read()).value.map(({ id }) => id)).toEqual([...node.allocations.keys()]);
  });

  test("stops polling when the node has become quiet", async () => {
    const node = await afterOneChange(LARGE);
    await node.time.pass(90_000);
    node.answered.length = 0;
    await node.time.pass(300_000);
    expect(node.answered).toEqual([NODE_LIST]);
  });

  test("stops polling when Nomad has collected most of the list", async () => {
    const node = await afterOneChange(LARGE);
    for (let i = SMALL; i < LARGE; i += 1) node.allocations.delete(`old-${i}`);
    await node.time.pass(60_000);
    expect(node.answered).toEqual([REGION_LIST]);
  });

  test("drops a collected allocation, although the index stays the same", async () => {
    const node = await afterOneChange(SMALL);
    node.allocations.delete("old-0");
    await node.time.pass(300_000);
    expect(await node.statusOf("old-0")).toBeUndefined();
  });

  test("passes an outage on to the readers, and recovers", async () => {
    const node = await afterOneChange(SMALL);
    node.isDown = true;
    node.set("first", "complete");
    await node.time.pass(1_000);
    await expect(node.read()).rejects.toMatchObject({ code: "no-leader" });
    node.isDown = false;
    expect(await node.statusOf("first")).toBe("complete");
  });

  test("lets a reader time out on a slow list, but keeps the late response", async () => {
    const node = new ModelNode(SMALL);
    node.delayMs = 12_000;
    await Promise.all([expect(node.read()).rejects.toMatchObject({ code: "timeout" }), node.time.pass(12_000)]);
    expect(await node.statusOf("old-0")).toBe("complete");
    expect(node.answered).toEqual([NODE_LIST]);
  });
});
