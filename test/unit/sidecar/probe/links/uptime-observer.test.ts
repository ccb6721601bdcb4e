import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { keyIdOf } from "../../../../../src/beacon/records/keys.js";
import { DAY_MS, HOUR_MS } from "../../../../../src/base/text/time-text.js";
import { readUptimeLog, UPTIME_FILE, writeUptimeLog } from "../../../../../src/sidecar/probe/links/uptime-file.js";
import { addTime, UptimeLog } from "../../../../../src/sidecar/probe/links/uptime-log.js";
import { keyOf } from "../../../../harness/links.js";
import { NOW_MS } from "../../../../harness/records.js";
import { DEAD, SimulatedObserver, type Situation } from "../../../../harness/uptime-observer.js";
import { tempDir } from "../../../../harness/temp-dir.js";

const MINUTE_MS = 60_000;
const afterNineMinutes = () => new SimulatedObserver().pass(9 * MINUTE_MS);

describe("UptimeObserver", () => {
  test.each<[string, Situation]>([
    ["a dead node", DEAD],
    ["a dead node that it does not probe", { probe: "none", status: "failed" }],
    ["a crashed sidecar", { probe: "silent" }],
    ["a crashed sidecar whose record has expired", { probe: "none", hasExpired: true }],
    ["a dead server that autopilot has removed", { probe: "none", status: "left", isServer: true }],
  ])("counts the whole outage of %s", (_, situation) => {
    expect(afterNineMinutes().pass(MINUTE_MS, situation).report).toMatchObject({ observedS: 600, downPpm: 100_000 });
  });

  test.each<[string, Situation]>([
    ["a graceful stop", { probe: "silent", hasRecord: false }],
    ["a graceful stop, after which the host is switched off", { ...DEAD, hasRecord: false }],
    ["a shutdown in which Consul leaves first", { probe: "none", status: "left" }],
    ["a failed agent whose sidecar replies", { status: "failed" }],
    ["an outage of Consul", { ...DEAD, isConsulUp: false }],
    ["its own isolation", { ...DEAD, isObserverCutOff: true }],
  ])("counts no downtime for %s, however long and whenever it begins", (_, situation) => {
    for (const phaseMs of [0, 5_000, 10_000])
      for (const ms of [5_000, 15_000, MINUTE_MS, HOUR_MS])
        expect(afterNineMinutes().pass(phaseMs).pass(ms, situation).pass(MINUTE_MS).report?.downPpm).toBe(0);
  });

  test("counts neither its own sleep nor the stale gossip after it", () => {
    const observer = afterNineMinutes();
    observer.elapsedMs += HOUR_MS;
    expect(observer.pass(MINUTE_MS, DEAD).report).toMatchObject({ observedS: 540, downPpm: 0 });
  });

  test("continues an outage after a restart, a forced leave, and after Consul has forgotten the node", () => {
    const observer = afterNineMinutes().pass(MINUTE_MS, DEAD);
    observer.restart();
    observer.pass(MINUTE_MS, { probe: "none", status: "left" });
    observer.pass(MINUTE_MS, { probe: "none", status: undefined, hasRecord: false });
    expect(observer.report).toMatchObject({ observedS: 720, downPpm: 250_000 });
  });

  test("keeps a history through a key rotation, and starts a new one for another key", () => {
    const withNewKey = (formerKeys: string[]) => afterNineMinutes().pass(MINUTE_MS, { key: keyOf(2), formerKeys });
    expect(withNewKey([keyOf(1)]).report).toMatchObject({ keyId: keyIdOf(keyOf(2)), observedS: 600 });
    expect(withNewKey([]).report).toMatchObject({ keyId: keyIdOf(keyOf(2)), observedS: 50 });
  });

  test("passes no outage to a successor, even if it never read the predecessor's key", () => {
    const observer = new SimulatedObserver().pass(MINUTE_MS, { ...DEAD, isKeyRead: false });
    observer.pass(MINUTE_MS, { key: keyOf(2), tookNameAtMs: observer.nowMs });
    expect(observer.report).toMatchObject({ keyId: keyIdOf(keyOf(2)), downPpm: 0 });
  });

  test("signs nothing about a node until it is drawn as its observer, and then all that it has seen", () => {
    const observer = new SimulatedObserver().pass(MINUTE_MS, { isSampled: false });
    expect(observer.report).toBeUndefined();
    expect(observer.pass(MINUTE_MS).report?.observedS).toBe(120);
  });

  test.each([-400, 400])("loses no history while its clock is wrong by %d days", (days) => {
    const observer = afterNineMinutes();
    observer.clockOffsetMs = days * DAY_MS;
    observer.pass(MINUTE_MS).clockOffsetMs = 0;
    expect(observer.report?.observedS).toBe(540);
  });

  test("forgets an outage after 30 days", () => {
    const observer = new SimulatedObserver(HOUR_MS, 1).pass(DAY_MS, DEAD);
    expect(observer.pass(28 * DAY_MS).report?.downPpm).toBe(Math.round(1e6 / 29));
    expect(observer.pass(3 * DAY_MS).report?.downPpm).toBe(0);
  });
});

describe("UptimeLog", () => {
  test("limits what it keeps and signs about departed nodes, and prefers the newest", () => {
    const log = new UptimeLog();
    for (let i = 0; i < 900; i += 1) {
      const known = { keyId: String(i).padStart(16, "0"), isSampled: true, listedAtMs: NOW_MS - i };
      addTime(Object.assign(log.of(`node-${i}`), known), "up", MINUTE_MS, NOW_MS);
    }
    log.prune(new Set(["node-0"]), NOW_MS);
    expect(log.byNode.size).toBe(501);
    expect(log.reports(NOW_MS).map(({ keyId }) => Number(keyId))).toEqual([...Array(160).keys()]);
  });
});

describe("readUptimeLog", () => {
  let directory: string;
  beforeEach(() => void (directory = tempDir("uptime-")));

  test("reads what was written, and skips invalid rows", () => {
    const { log } = afterNineMinutes().pass(MINUTE_MS, DEAD);
    writeUptimeLog(directory, log);
    const path = join(directory, UPTIME_FILE);
    const [row] = (JSON.parse(readFileSync(path, "utf8")) as { nodes: object[] }).nodes;
    const invalid = [{ keyId: "xyz" }, { days: [[1, -1, 0]] }, { days: 3 }].map((wrong) => ({ ...row, ...wrong }));
    writeFileSync(path, JSON.stringify({ v: 1, nodes: [row, null, ...invalid] }));
    expect(readUptimeLog(directory)).toEqual(log);
  });

  test.each(["", "null", '{"v":1}'])("starts without a history if the file has only %j", (content) => {
    writeFileSync(join(directory, UPTIME_FILE), content, { mode: 0o600 });
    expect(readUptimeLog(directory).byNode.size).toBe(0);
  });
});
