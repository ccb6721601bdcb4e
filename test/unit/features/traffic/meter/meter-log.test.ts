import { readFileSync } from "node:fs";
import { pino } from "pino";
import { MeterLog, SAVE_FIREWALL_COMMAND } from "../../../../../src/features/traffic/meter/meter-log.js";

function meterLog(configuredUplinks: string[] = []) {
  const lines: string[] = [];
  const logger = pino({}, { write: (line) => void lines.push(line) });
  return { lines, log: new MeterLog({ configuredUplinks, logger, health: { up: () => {}, down: () => {} } }) };
}

describe("MeterLog", () => {
  test.each([
    ["1.0.9", true],
    ["1.1.0", false],
    [undefined, false],
  ])("with nft %s, warns of broken JSON: %s", (version, warns) => {
    const { lines, log } = meterLog();
    log.tableCreated(version);
    expect(lines.join().includes("broken JSON")).toBe(warns);
  });

  test("gives the same command for saving a firewall as the manual", () => {
    const { lines, log } = meterLog();
    log.tableCreated("1.1.3");
    for (const text of [lines[0], readFileSync("docs/how-to/report-traffic.md", "utf8")])
      expect(text).toContain(SAVE_FIREWALL_COMMAND);
  });

  test("names the uplinks once, with the configured ones that are absent", () => {
    const { lines, log } = meterLog(["eth0", "ehh1"]);
    log.counting(["eth0"]);
    log.counting(["eth0"]);
    expect(lines.map((line): unknown => JSON.parse(line))).toMatchObject([{ uplinks: ["eth0"] }, { absent: ["ehh1"] }]);
  });
});
