import { pinKey, stateDocument, stateKey } from "../../../../src/beacon/records/consul-documents.js";
import { formatPin, PinStore } from "../../../../src/beacon/trust/pins.js";
import { DEFAULT_LIMITS } from "../../../../src/sidecar/self/cadence.js";
import { join } from "../../../../src/sidecar/publish/publisher.js";
import { OwnPin } from "../../../../src/sidecar/publish/own-key/own-pin.js";
import { loadSelf } from "../../../../src/sidecar/self/self.js";
import { KvStore } from "../../../harness/kv-store.js";
import { keyHex } from "../../../harness/rotations.js";
import { type AgentSelf, ConsulError } from "../../../../src/agents/consul/api.js";
import { identity, verifiedState } from "../../../harness/records.js";
import { tempDir } from "../../../harness/temp-dir.js";
import { NO_TERMS } from "../../../harness/pins.js";

const HERE = { nodeName: "web-1", nodeId: "a", datacenter: "dc1", address: "10.0.0.1" } as AgentSelf;
const ELSEWHERE = { nodeName: "server-1", nodeId: "b", datacenter: "dc1", address: "10.0.0.2" } as AgentSelf;

function sidecar(advertiseAddr?: string) {
  const stateDir = tempDir("ibrl-state-");
  const self = loadSelf({ stateDir, ...DEFAULT_LIMITS }, { logger: {} as never });
  const [consul, trust] = [new KvStore(), new PinStore([])];
  const pin = new OwnPin({ terms: NO_TERMS, consul, self, trust });
  const isConsulHere = async (member: string) => member === HERE.address;
  const pinOf = (publicKey: string) => ({ node: "server-1", datacenter: "dc1", publicKey, origin: "cluster" }) as const;
  return {
    self,
    consul,
    pinInKv: (key: string) => consul.kvPut(pinKey("dc1", "server-1"), formatPin(pinOf(key))),
    pinOnDisk: (key: string) => trust.addMissingPins([pinOf(key)]),
    meets: (agent: AgentSelf) =>
      join(agent, { consul, self, pin, advertiseAddr, isConsulHere }, new AbortController().signal),
  };
}

describe("join", () => {
  test.each([undefined, keyHex(7)])("refuses an agent on another host whose pin is %s", async (pinned) => {
    const { self, meets, pinInKv } = sidecar();
    if (pinned !== undefined) await pinInKv(pinned);
    expect(await meets(ELSEWHERE)).toBe("other-host");
    expect([self.joined, self.node, self.steppedDown]).toEqual([false, undefined, true]);
    expect(self.problems.list()[0]?.detail).toMatch(
      /server-1 runs on another host.*CONSUL_HTTP_ADDR.*--advertise-addr/,
    );
  });

  test("accepts an agent on another host if --advertise-addr is set", async () => {
    const { self, meets } = sidecar("10.0.0.9");
    expect(await meets(ELSEWHERE)).toBe("cluster");
    expect(self.node).toMatchObject({ node: "server-1", address: "10.0.0.9" });
  });

  test.each(["pinInKv", "pinOnDisk"] as const)("accepts an agent on another host with its own %s", async (where) => {
    const one = sidecar();
    await one[where](one.self.key);
    expect(await one.meets(ELSEWHERE)).toBe("cluster");
  });

  test("keeps the node's name if another host's agent responds at the same address", async () => {
    const { self, meets } = sidecar();
    expect(await meets(HERE)).toBe("cluster");
    expect(await meets(ELSEWHERE)).toBe("other-host");
    expect(await meets(HERE)).toBeUndefined();
    expect([self.node?.node, self.steppedDown, self.problems.list()]).toEqual(["web-1", false, []]);
  });

  test("reports a new address of the same agent", async () => {
    const { self, meets } = sidecar();
    await meets(HERE);
    expect(await meets({ ...HERE, address: "10.0.0.7" })).toBe("address");
    expect([self.node?.address, self.memberAddress]).toEqual(["10.0.0.7", "10.0.0.7"]);
  });

  test.each([
    ["its own key", 41],
    ["another key", 1],
  ])("after a state of epoch 40 with %s in KV, continues with epoch %d", async (signer, epoch) => {
    const { self, meets, consul } = sidecar();
    const stored = verifiedState({ node: "web-1", epoch: 40 }, signer === "its own key" ? self.identity : identity(7));
    await consul.kvPut(stateKey("web-1"), stateDocument(stored));
    await meets(HERE);
    expect(self.epoch.epoch).toBe(epoch);
  });

  test("joins without permission to read its state, but not while Consul has no leader", async () => {
    const { self, meets, consul } = sidecar();
    consul.kvGet = () => Promise.reject(new ConsulError("no-leader", "kv.get", "no leader"));
    await expect(meets(HERE)).rejects.toThrow("no leader");
    expect(self.joined).toBe(false);
    consul.kvGet = () => Promise.reject(new ConsulError("permission", "kv.get", "denied"));
    expect(await meets(HERE)).toBe("cluster");
  });
});
