/** Tests on real agents that the KV records of departed nodes are removed, both hourly and by `cluster prune`. */
import { randomUUID } from "node:crypto";
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { applyInOrder } from "../../src/agents/consul/kv-transactions.js";
import { formatPin, type Pin } from "../../src/beacon/trust/pins.js";
import { readPins, writePins } from "../../src/sidecar/disk/pin-file.js";
import { readPins as readKvPins } from "../../src/sidecar/watch/catalog.js";
import { pinKey, stateDocument, stateKey } from "../../src/beacon/records/consul-documents.js";
import type { OwnProblems } from "../../src/sidecar/self/own-problems.js";
import { removeDeadRecordsIfLeader } from "../../src/sidecar/watch/records/dead-records.js";
import { runCli } from "../harness/built-cli.js";
import { identity, verifiedState } from "../harness/records.js";
import { keyHex } from "../harness/rotations.js";
import { type OneAgent, AGENT_START_TIMEOUT_MS, startOneAgent } from "./one-agent.js";

const DAY_MS = 86_400_000;
const MANAGEMENT = randomUUID();
const acl = { enabled: true, default_policy: "allow", tokens: { initial_management: MANAGEMENT, agent: MANAGEMENT } };
const left = [stateKey("dead"), stateKey("away"), pinKey("dc1", "dead")].sort();

describe.each([
  ["without ACLs", {}, left.filter((key) => key !== stateKey("dead"))],
  ["with ACLs, also if the token may delete everything", { acl }, left],
])("removeAsLeader and cluster prune on a Consul %s", (_, config, afterAnHour) => {
  let one: OneAgent;
  beforeAll(async () => void (one = await startOneAgent(() => config)), AGENT_START_TIMEOUT_MS);
  afterAll(() => one?.stop(), 60_000);

  const env = { CONSUL_HTTP_TOKEN: MANAGEMENT };
  const keys = async () => (await one.connect(env).kvKeys("ibrl/")).value.toSorted();
  /** Runs one hourly cleanup, as the leader or as another sidecar. */
  async function runHourlyCleanup({ isLeader = true, isClockWrong = false } = {}): Promise<void> {
    const logged: unknown[] = [];
    const log = (fields: object) => void logged.push(fields);
    await removeDeadRecordsIfLeader(
      {
        consul: one.connect(env),
        clock: { nowMs: Date.now },
        self: {
          nodeRef: { node: "contract-1", datacenter: "dc1" },
          problems: { has: () => isClockWrong } as unknown as OwnProblems,
        },
        leader: { isLeading: isLeader },
        logger: { info: log, debug: log },
      },
      new AbortController().signal,
    );
    expect(logged).toEqual((await keys()).includes(stateKey("dead")) ? [] : [{ nodes: ["dead"] }]);
  }

  test("keep all pins and the records of nodes that left within a week; with ACLs, only the command deletes", async () => {
    const consul = one.connect(env);
    for (const [node, days] of [["dead", 8] as const, ["away", 6] as const]) {
      const state = verifiedState({ node, issuedAtMs: Date.now() - days * DAY_MS }, identity(1));
      await consul.kvPut(stateKey(node), stateDocument(state));
    }
    await consul.kvPut(pinKey("dc1", "dead"), "its key");
    await runHourlyCleanup({ isLeader: false });
    await runHourlyCleanup({ isClockWrong: true });
    expect(await keys()).toEqual(left);
    await runHourlyCleanup();
    expect(await keys()).toEqual(afterAnHour);

    await runCli(["cluster", "prune"], { ...env, CONSUL_HTTP_ADDR: one.agent.httpAddr });
    expect(await keys()).toEqual(left.filter((key) => key !== stateKey("dead")));
  });

  test("readers skip a day's departed pins, and --pins deletes them here and in KV", async () => {
    const consul = one.connect(env);
    const pinOf = (node: string): Pin => ({ node, datacenter: "dc1", publicKey: keyHex(1), origin: "cluster" });
    const kept = ["away", "contract-1"].map(pinOf);
    const pins = [...kept, ...Array.from({ length: 500 }, (_, i) => pinOf(`spot-${i}`))];
    await applyInOrder(
      consul,
      pins.map((pin) => ({ set: pinKey("dc1", pin.node), value: formatPin(pin) })),
    );
    const needed = { nodes: ["contract-1", "unpinned"] };
    expect(await readKvPins(consul, "dc1", {}, needed)).toEqual({ pins: [pinOf("contract-1")] });

    const stateDir = join(one.folder, "state");
    mkdirSync(stateDir, { mode: 0o700 });
    writePins(stateDir, pins);
    const prune = async (...flags: string[]) => {
      await runCli(["cluster", "prune", "--pins", "--state-dir", stateDir, ...flags], {
        ...env,
        CONSUL_HTTP_ADDR: one.agent.httpAddr,
      });
      return { here: readPins(stateDir).length, inKv: (await readKvPins(consul, "dc1")).pins.length };
    };
    expect(await prune("--dry-run")).toEqual({ here: 502, inKv: 502 });
    expect(await prune("--only-here")).toEqual({ here: 2, inKv: 502 });
    expect(await prune()).toEqual({ here: 2, inKv: 2 });
    expect([readPins(stateDir), (await readKvPins(consul, "dc1")).pins]).toEqual([kept, kept]);
  });
});
