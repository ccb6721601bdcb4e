/**
 * The contract that every implementation of ConsulApi must meet, against a one-node Consul or a model of it. Each run
 * uses unique names, so that implementations can share a Consul.
 */
import { randomUUID } from "node:crypto";
import { type ConsulApi, ConsulError, type ServiceRegistration } from "../../src/agents/consul/api.js";

const text = (bytes: Uint8Array | undefined) => Buffer.from(bytes ?? []).toString();

async function codeOf(call: Promise<unknown>): Promise<string> {
  const error = await call.then(
    () => new Error("resolved"),
    (reason: unknown) => reason,
  );
  expect(error).toBeInstanceOf(ConsulError);
  return (error as ConsulError).code;
}

/**
 * Polls until the condition holds, because a blocking query can return early. The test's own timeout bounds the loop.
 */
async function until<T>(ask: () => Promise<T>, holds: (value: T) => boolean): Promise<T> {
  for (;;) {
    const value = await ask();
    if (holds(value)) return value;
  }
}

export function consulApiContract(subject: () => ConsulApi): void {
  const unique = randomUUID();
  let api: ConsulApi;
  let service: ServiceRegistration;

  beforeAll(() => {
    api = subject();
    service = {
      id: `service-${unique}`,
      name: `name-${unique}`,
      address: "127.0.0.9",
      port: 0,
      tags: ["signed", "class-1ms"],
      meta: { "ibrl-v": "1", "ibrl-beacon": "A".repeat(512) },
      check: { id: `check-${unique}`, name: "TTL", notes: "", ttlMs: 60_000, deregisterAfterMs: 3_600_000 },
    };
  });

  describe("self and members", () => {
    it("self returns the agent's identity and its member count", async () => {
      const self = await api.self();
      expect(self).toMatchObject({
        nodeName: expect.any(String),
        datacenter: expect.any(String),
        isServer: expect.any(Boolean),
      });
      expect(self.nodeId).toMatch(/^[0-9a-f]{8}-/);
      expect(self.version).toMatch(/^\d+\.\d+/);
      expect(Object.values(self.serfQueues).every((queued) => queued >= 0)).toBe(true);
      expect(self.lanMembers).toBeGreaterThanOrEqual(1);
    });

    it("members lists the agent itself as alive", async () => {
      const self = await api.self();
      expect((await api.members()).map(({ bootstrapExpect: _expect, ...member }) => member)).toContainEqual({
        name: self.nodeName,
        address: self.address,
        port: expect.any(Number),
        status: "alive",
        ...(self.isServer ? { serverId: self.nodeId, rpcPort: expect.any(Number) } : {}),
      });
    });
  });

  describe("registerService with a TTL check", () => {
    it("passTtl fails with not-found before the service is registered", async () => {
      expect(await codeOf(api.passTtl(service.check.id))).toBe("not-found");
    });

    it("stores all fields, and the check starts as passing", async () => {
      await api.registerService(service);
      const first = await until(
        () => api.serviceInstances(service.name),
        ({ value }) => value.length > 0,
      );
      const self = await api.self();
      expect(first.value[0]).toMatchObject({
        node: self.nodeName,
        nodeId: self.nodeId,
        datacenter: self.datacenter,
        nodeAddress: self.address,
        serviceId: service.id,
        address: service.address,
        port: service.port,
        tags: service.tags,
        meta: service.meta,
      });
      expect(first.value[0]?.checks).toContainEqual({ id: service.check.id, status: "passing" });
      expect(first.value[0]?.checks).toContainEqual({ id: "serfHealth", status: "passing" });
    });

    it("a critical check passes again after passTtl, but not after a second registration", async () => {
      const short = {
        ...service,
        id: `${service.id}-short`,
        check: { ...service.check, id: `${service.check.id}-short`, ttlMs: 100 },
      };
      const status = async () =>
        (await api.serviceInstances(service.name, { serviceId: short.id })).value[0]?.checks.find(
          ({ id }) => id === short.check.id,
        )?.status;
      await api.registerService(short);
      await until(status, (now) => now === "critical");
      await api.registerService({ ...short, check: { ...short.check, ttlMs: 60_000 } });
      expect(await status()).toBe("critical");
      await api.passTtl(short.check.id);
      await until(status, (now) => now === "passing");
      await api.deregisterService(short.id);
    });

    it("serviceInstances filters by service ID and node, and respects the size limit", async () => {
      const { nodeName } = await api.self();
      expect(await api.localService(service.id)).toEqual(service.meta);
      expect(await api.localService("another")).toBeNull();
      const found = async (more: object) => (await api.serviceInstances(service.name, more)).value.length;
      expect(await found({ serviceId: service.id })).toBe(1);
      expect(await found({ serviceId: service.id, node: nodeName })).toBe(1);
      expect(await found({ serviceId: 'another "one" \\ \n é' })).toBe(0);
      expect(await found({ node: "another" })).toBe(0);
      expect(await codeOf(api.serviceInstances(service.name, { maxAnswerBytes: 20 }))).toBe("too-large");
    });

    it("a change of the service ends a blocking query", async () => {
      const { index } = await api.serviceInstances(service.name);
      const blocked = api.serviceInstances(service.name, { index, waitMs: 30_000 });
      await api.registerService({ ...service, meta: { "ibrl-v": "2" } });
      const woken = await blocked;
      expect(woken.index).not.toBe(index);
      const changed = await until(
        () => api.serviceInstances(service.name),
        ({ value }) => value[0]?.meta["ibrl-v"] === "2",
      );
      expect(changed.value[0]?.meta).toEqual({ "ibrl-v": "2" });
    });

    it("deregisterService removes the service and is idempotent", async () => {
      await api.deregisterService(service.id);
      await api.deregisterService(service.id);
      const gone = await until(
        () => api.serviceInstances(service.name),
        ({ value }) => value.length === 0,
      );
      expect(gone.value).toEqual([]);
    });
  });

  describe("catalog reads", () => {
    it("nodes lists the agent's node with the index and staleness headers", async () => {
      const self = await api.self();
      const nodes = await api.nodes({ consistency: "stale" });
      expect(nodes.value).toContainEqual({
        node: self.nodeName,
        nodeId: self.nodeId,
        datacenter: self.datacenter,
        address: self.address,
      });
      expect(nodes.index).toMatch(/^[1-9]\d*$/);
      expect(nodes.knownLeader).toBe(true);
      expect(nodes.lastContactMs).toBeGreaterThanOrEqual(0);
    });

    it("coordinate returns finite numbers, or null for a node without a coordinate", async () => {
      const { nodeName } = await api.self();
      const own = await api.coordinate(nodeName);
      expect(own === null || own.vector.every(Number.isFinite)).toBe(true);
      expect(await api.coordinate("no-such-node")).toBeNull();
    });

    it("nodes fails for an unknown datacenter", async () => {
      expect(await codeOf(api.nodes({ datacenter: "nowhere" }))).not.toBe("protocol");
    });
  });

  describe("KV calls", () => {
    const key = (name: string) => `contract/${unique}/${name}`;

    it("kvGet returns null and an index for a missing key", async () => {
      const nothing = await api.kvGet(key("none"));
      expect(nothing.value).toBeNull();
      expect(nothing.index).toMatch(/^[1-9]\d*$/);
      expect(await api.kvList(key("none/"))).toMatchObject({ value: [], oversized: [] });
    });

    it.each(["plain", "with space", "a//b", "/lead", "a/../b", "q?x#y%z+w&v=1", "é€𝄞", "tail/", "{key}", "quote\"s'"])(
      "writes, reads and deletes the key %p",
      async (name) => {
        const bytes = Uint8Array.from({ length: 256 }, (_, i) => i);
        expect(await api.kvPut(key(name), bytes)).toBe(true);
        const { value } = await api.kvGet(key(name));
        expect(value?.key).toBe(key(name));
        expect(Buffer.from(value?.value ?? []).equals(bytes)).toBe(true);
        await api.kvDelete(key(name));
        expect((await api.kvGet(key(name))).value).toBeNull();
      },
    );

    it.each([".", ".."])("does not mistake the key %p for a path", async (name) => {
      expect(await api.kvPut(name, "dots")).toBe(true);
      expect(text((await api.kvGet(name)).value?.value)).toBe("dots");
      await api.kvDelete(name);
    });

    it("stores empty values and UTF-8 text", async () => {
      await api.kvPut(key("empty"), "");
      await api.kvPut(key("text"), "größer");
      expect((await api.kvGet(key("empty"))).value?.value).toHaveLength(0);
      expect(text((await api.kvGet(key("text"))).value?.value)).toBe("größer");
    });

    it("kvPut returns whether a check-and-set succeeded", async () => {
      expect(await api.kvPut(key("cas"), "first", { cas: "0" })).toBe(true);
      expect(await api.kvPut(key("cas"), "second", { cas: "0" })).toBe(false);
      const entry = (await api.kvGet(key("cas"))).value;
      expect(text(entry?.value)).toBe("first");
      expect(await api.kvPut(key("cas"), "third", { cas: entry?.modifyIndex ?? "" })).toBe(true);
      expect(await api.kvPut(key("cas"), "fourth", { cas: entry?.modifyIndex ?? "" })).toBe(false);
      expect(text((await api.kvGet(key("cas"))).value?.value)).toBe("third");
    });

    it("kvDelete with a check-and-set keeps a key that has changed", async () => {
      const write = async (value: string) => {
        await api.kvPut(key("cas-delete"), value);
        return { cas: (await api.kvGet(key("cas-delete"))).value?.modifyIndex ?? "" };
      };
      const [outdated, current] = [await write("first"), await write("second")];
      await expect(api.kvDelete(key("cas-delete"), outdated)).rejects.toMatchObject({ code: "rejected" });
      expect(text((await api.kvGet(key("cas-delete"))).value?.value)).toBe("second");
      await api.kvDelete(key("cas-delete"), current);
      expect((await api.kvGet(key("cas-delete"))).value).toBeNull();
    });

    it("kvList returns the entries under a prefix, and empties oversized values", async () => {
      await api.kvPut(key("list/small"), "s".repeat(100));
      await api.kvPut(key("list/large"), new Uint8Array(512 * 1024));
      await api.kvPut(key("lister"), "outside the prefix");
      const { value, oversized } = await api.kvList(key("list/"), { maxValueBytes: 100 });
      expect(oversized).toEqual([key("list/large")]);
      expect(value.map((entry) => [entry.key, entry.value.length])).toEqual([
        [key("list/large"), 0],
        [key("list/small"), 100],
      ]);
      expect((await api.kvList(key("list/"))).oversized).toEqual([]);
    });

    it("kvKeys lists the keys under a prefix, and kvList fails with too-large over its size limit", async () => {
      for (const name of ["b/1", "b/2", "a/deeper/1", "c"]) await api.kvPut(key(`folders/${name}`), "v".repeat(1_000));
      const keysBelow = async (options = {}) => (await api.kvKeys(key("folders/"), options)).value;
      expect(await keysBelow()).toEqual(["a/deeper/1", "b/1", "b/2", "c"].map((name) => key(`folders/${name}`)));
      expect(await keysBelow({ separator: "/" })).toEqual(["a/", "b/", "c"].map((name) => key(`folders/${name}`)));
      expect(await keysBelow({ separator: "/deeper/" })).toEqual(
        ["a/deeper/", "b/1", "b/2", "c"].map((name) => key(`folders/${name}`)),
      );
      expect((await api.kvKeys(key("none/"))).value).toEqual([]);
      expect(await codeOf(api.kvList(key("folders/"), { maxAnswerBytes: 4_000 }))).toBe("too-large");
      expect((await api.kvList(key("folders/"), { maxAnswerBytes: 40_000 })).value).toHaveLength(4);
    });

    it("kvPut fails with `rejected` for a value over Consul's limit", async () => {
      expect(await codeOf(api.kvPut(key("huge"), new Uint8Array(600 * 1024)))).toBe("rejected");
    });

    it("a new key ends a blocking query for it", async () => {
      const { index } = await api.kvGet(key("later"));
      const blocked = api.kvGet(key("later"), { index, waitMs: 30_000 });
      await api.kvPut(key("later"), "now");
      const woken = await until(
        () => blocked.then((read) => (read.value === null ? api.kvGet(key("later")) : read)),
        ({ value }) => value !== null,
      );
      expect(text(woken.value?.value)).toBe("now");
    });
  });

  describe("fireEvent and events", () => {
    it("return the exact payload, with or without a name filter", async () => {
      const name = `e-${unique.slice(0, 8)}`;
      const payload = Uint8Array.from({ length: 200 }, (_, i) => 255 - i);
      await api.fireEvent(name, payload);
      await api.fireEvent(`${name}-other`, new Uint8Array(0));
      const named = await until(
        () => api.events(name),
        ({ value }) => value.length > 0,
      );
      expect(named.value.map((event) => event.name)).toEqual([name]);
      expect(Buffer.from(named.value[0]?.payload ?? []).equals(payload)).toBe(true);
      const all = await until(
        () => api.events(""),
        ({ value }) => value.some((event) => event.name === `${name}-other`),
      );
      expect(all.value.map(({ id }) => id)).toContain(named.value[0]?.id);
    });

    it("keep the same index until a new event arrives", async () => {
      const name = `i-${unique.slice(0, 8)}`;
      await api.fireEvent(name, new Uint8Array(1));
      const before = await until(
        () => api.events(name),
        ({ value }) => value.length === 1,
      );
      expect((await api.events(name)).index).toBe(before.index);
      const blocked = api.events(name, { index: before.index, waitMs: 30_000 });
      await api.fireEvent(name, new Uint8Array(2));
      expect((await blocked).index).not.toBe(before.index);
    });

    it("fail with `rejected` for an event that is too large", async () => {
      expect(await codeOf(api.fireEvent("long", new Uint8Array(600)))).toBe("rejected");
    });
  });

  describe("abort signal", () => {
    it("rejects the call at once, whether it aborts before or during the call", async () => {
      expect(await codeOf(api.self({ signal: AbortSignal.abort() }))).toBe("aborted");
      const { index } = await api.nodes();
      const controller = new AbortController();
      const blocked = codeOf(api.nodes({ index, waitMs: 600_000, signal: controller.signal }));
      setImmediate(() => controller.abort());
      expect(await blocked).toBe("aborted");
    });
  });
}
