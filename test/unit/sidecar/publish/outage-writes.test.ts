/** These tests run a sidecar's loops on a virtual clock, against a model of Consul, and count its writes to KV. */
import { type ConsulApi, ConsulError } from "../../../../src/agents/consul/api.js";
import type { SignedLinkReport } from "../../../../src/beacon/records/record.js";
import { PinStore } from "../../../../src/beacon/trust/pins.js";
import { Registry } from "../../../../src/beacon/trust/registry.js";
import { Backoff } from "../../../../src/runtime/limits/backoff.js";
import { every } from "../../../../src/runtime/loops.js";
import { DEFAULT_LIMITS } from "../../../../src/sidecar/self/cadence.js";
import { DuplicateKeyGuard, SelfCheck } from "../../../../src/sidecar/watch/duplicates/duplicate-key-guard.js";
import { OwnPin } from "../../../../src/sidecar/publish/own-key/own-pin.js";
import { Publisher } from "../../../../src/sidecar/publish/publisher.js";
import { RecordSigner } from "../../../../src/sidecar/publish/record-signer.js";
import { RecordWrites } from "../../../../src/sidecar/publish/record-writes.js";
import { loadSelf } from "../../../../src/sidecar/self/self.js";
import { RecordIntake } from "../../../../src/sidecar/watch/records/record-intake.js";
import { ConsulHealth } from "../../../../src/sidecar/self/consul-health.js";
import { observation } from "../../../harness/observers.js";
import { ModelConsul } from "../../../harness/model-consul.js";
import { VirtualTime } from "../../../harness/virtual-time.js";
import { tempDir } from "../../../harness/temp-dir.js";
import { silentLogger as logger } from "../../../harness/loggers.js";
import { NO_TERMS } from "../../../harness/pins.js";

const nothing = () => {};
const ending = new AbortController();
afterAll(() => ending.abort());

class WritingNode {
  readonly time = new VirtualTime(1_795_464_000_000);
  /** The reason of each write to KV. */
  readonly written: string[] = [];
  /** The outcome of each duplicate key that the node reported. */
  readonly duplicates: string[] = [];
  links: SignedLinkReport[] = [observation(1), observation(2)];
  /** If this is true, the agent does not respond to /v1/agent/self, as can happen without a leader. */
  isAgentSilent = false;
  #leader = Promise.resolve();
  #elect = nothing;

  constructor() {
    const { time: clock } = this;
    const model = new ModelConsul(clock, 3);
    const consul = this.#withOutages(model.api(model.agents[0] as ModelConsul["agents"][number]));
    const stateDir = tempDir("hypercore-outage-");
    const { signal } = ending;
    const random = () => 0.5;
    const self = loadSelf({ stateDir, ...DEFAULT_LIMITS }, { logger });
    const pins = new PinStore([]);
    const registry = new Registry(pins);
    const found = (outcome: string) => void this.duplicates.push(outcome);
    const copied = { findOriginal: async () => undefined };
    const duplicates = new DuplicateKeyGuard({
      consul,
      random,
      self,
      copied,
      clock,
      keepEvidence: nothing,
      onDuplicateKey: found,
    });
    const verified = duplicates.observe.bind(duplicates);
    const intake = new RecordIntake(registry, clock, { accepted: nothing, rejected: nothing, verified });
    const { measureIntervalMs } = DEFAULT_LIMITS;
    const pin = new OwnPin({ terms: NO_TERMS, consul, self, trust: pins });
    const writes = new RecordWrites({
      consul,
      clock,
      self,
      pin,
      random,
      backoff: () => new Backoff(random),
      pins,
      diagnosis: { current: undefined },
      grpcPort: () => 0,
      limits: DEFAULT_LIMITS,
      observer: {
        eventTooLarge: nothing,
        startupDelayed: nothing,
        wrote: (target, outcome, _, why) => {
          if (target === "kv" && outcome === "written") this.written.push(why ?? "");
        },
      },
    });
    const publisher = new Publisher({
      consul,
      clock,
      self,
      registry,
      duplicates,
      consulHealth: new ConsulHealth({ consul, clock, logger, measureIntervalMs, onPoll: nothing, onError: nothing }),
      peerRecords: { nodes: undefined },
      pin,
      writes,
      reader: { read: async () => ({ capabilities: [], priceMicroUsdPerGb: 10_000 }) },
      signer: new RecordSigner(self, clock, 1),
      stateFields: async () => ({ links: this.links }),
      limits: DEFAULT_LIMITS,
      observer: { measured: nothing, joined: nothing, notJoined: nothing },
      standalone: { node: "", address: "127.0.0.1" },
      advertiseAddr: undefined,
    });
    const selfCheck = new SelfCheck({
      consul,
      clock,
      self,
      intake,
      peerRecords: { nodes: undefined },
      syncPin: async () => {},
    });
    void publisher.run(signal);
    void every(clock, measureIntervalMs, (until) => selfCheck.check(until), { onResult: nothing })(signal);
  }

  /** Makes Consul hold all writes, as it does without a leader. */
  loseLeader(): void {
    this.#leader = new Promise((resolve) => (this.#elect = resolve));
  }

  elect(): void {
    this.isAgentSilent = false;
    this.#elect();
  }

  #withOutages(consul: ConsulApi): ConsulApi {
    return {
      ...consul,
      self: async () => {
        if (this.isAgentSilent) throw new ConsulError("timeout", "agent.self", "no answer");
        return consul.self();
      },
      kvPut: (...args) => this.#leader.then(() => consul.kvPut(...args)),
      kvTxn: (...args) => this.#leader.then(() => consul.kvTxn(...args)),
    };
  }
}

describe("Publisher", () => {
  test("writes once after an outage, and does not mistake its own record for another process's", async () => {
    const node = new WritingNode();
    await node.time.pass(150_000);
    node.written.length = 0;
    node.loseLeader();
    await node.time.pass(90_000); // The next write becomes due, and Consul holds it.
    node.isAgentSilent = true;
    await node.time.pass(60_000);
    expect(node.written).toEqual([]);
    node.elect();
    await node.time.pass(90_000);
    expect(node.written).toEqual(["interval"]);
    expect(node.duplicates).toEqual([]);
  });

  test("writes at most once per publish interval for a peer that keeps coming and going", async () => {
    const node = new WritingNode();
    await node.time.pass(150_000);
    node.written.length = 0;
    const [one, other] = node.links as [SignedLinkReport, SignedLinkReport];
    for (let seconds = 0; seconds < 1_000; seconds += 20) {
      node.links = seconds % 40 === 0 ? [one] : [other, one];
      await node.time.pass(20_000);
    }
    expect(node.written.filter((why) => why === "changed").length).toBeLessThanOrEqual(10);
    expect(node.written.length).toBeLessThanOrEqual(20);
  });

  test("writes a new link at once", async () => {
    const node = new WritingNode();
    await node.time.pass(150_000);
    node.written.length = 0;
    node.links = [...node.links, observation(3)];
    await node.time.pass(6_000);
    expect(node.written).toEqual(["changed"]);
  });
});
