import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { HealthLog } from "../../../../src/runtime/telemetry/health-log.js";
import { PriceScript } from "../../../../src/sidecar/measure/price-script.js";
import { createPriceSource } from "../../../../src/sidecar/measure/price-source.js";
import { type RawSettings, SettingsError } from "../../../../src/runtime/settings/settings.js";
import { resolveSettings } from "../../../../src/settings.js";
import { tempDir } from "../../../harness/temp-dir.js";

const MIDNIGHT = Date.parse("2026-11-23T00:00:00Z");
const stopped = AbortSignal.abort();

/** Creates the price source for these flags. `onSleep` is called when the script waits for its next run. */
function source(flags: RawSettings, env: Record<string, string> = {}, onSleep = () => {}) {
  const logged: object[] = [];
  const clock = { nowMs: () => MIDNIGHT, monoMs: () => 0, sleep: async () => onSleep() };
  const note = (fields: object) => void logged.push(fields);
  const logger = {
    debug: note,
    info: () => {},
    warn: note,
    error: () => {},
  };
  const settings = resolveSettings({ flags, env, hostname: "h", isRoot: false });
  const feed = createPriceSource(settings, {
    clock,
    logger,
    env,
    health: new HealthLog({ dependency: "price script", logger, clock }),
    onScriptFailure: () => {},
  });
  return { feed, logged };
}

describe("createPriceSource", () => {
  test("uses the constant price if nothing else is set", async () => {
    const { feed } = source({ "beacon-price": "0.05" });
    expect(feed.read()).toEqual({ value: 50_000 });
    await feed.run?.(stopped);
  });

  test("prefers the schedule, and logs once when the constant applies", async () => {
    const inside = source({ "beacon-price-schedule": "22:00-06:00=0.005" });
    expect(inside.feed.read()).toEqual({ value: 5_000 });
    expect(inside.logged).toEqual([{ schedule: "22:00-06:00=0.005", outside: ["06:00-22:00"], constant: "0.01" }]);
    expect(source({}, { IBRL_BEACON_PRICE_SCHEDULE: "06:00-07:00=1", IBRL_BEACON_PRICE: "3" }).feed.read()).toEqual({
      value: 3_000_000,
    });
    await inside.feed.run?.(stopped);
  });

  test("warns about the missing minute of a schedule that ends at 23:59", () => {
    expect(source({ "beacon-price-schedule": "00:00-23:59=0.02" }).logged).toContainEqual({ missed: "23:59-24:00" });
    expect(source({ "beacon-price-schedule": "00:00-12:59=0.02" }).logged).toHaveLength(1);
  });

  test("warns about a price that a shell may have cut", () => {
    expect(source({ "beacon-price": ".20" }).logged).toEqual([{ price: ".20" }]);
    expect(source({ "beacon-price-to": "internet=.5" }).logged).toEqual([{ price: "internet=.5" }]);
  });

  test("has no price until the script has run, even with a constant", () => {
    const { feed } = source({ "beacon-price-script": "/opt/price" });
    expect(feed).toBeInstanceOf(PriceScript);
    expect(feed.read().value).toBeUndefined();
  });

  test("removes tokens from the script's environment", async () => {
    const folder = tempDir("price-");
    const path = join(folder, "price");
    writeFileSync(path, '#!/bin/sh\n[ "$(env | grep -c -e TOKEN -e AUTH)" = 0 ] && echo "$PRICE"\n', { mode: 0o700 });
    const stop = new AbortController();
    const env = {
      CONSUL_HTTP_TOKEN: "s",
      NOMAD_TOKEN: "s",
      CONSUL_HTTP_AUTH: "s",
      PRICE: "0.07",
      PATH: process.env["PATH"] ?? "",
    };
    const { feed } = source({ "beacon-price-script": path }, env, () => stop.abort());
    await feed.run?.(stop.signal);
    expect(feed.read()).toEqual({ value: 70_000 });
  });

  test.each<[RawSettings, Record<string, string>, string]>([
    [
      { "beacon-price-schedule": "00:00-01:00=1", "beacon-price-script": "/opt/price" },
      {},
      "--beacon-price-script: cannot be used together with --beacon-price-schedule",
    ],
    [
      { "beacon-price-schedule": "00:00-01:00=1" },
      { IBRL_BEACON_PRICE_SCRIPT: "/opt/price" },
      "IBRL_BEACON_PRICE_SCRIPT: cannot be used together with --beacon-price-schedule",
    ],
    [
      { "beacon-price-schedule": "00:00-02:00=1,01:00-03:00=2" },
      {},
      '--beacon-price-schedule: "00:00-02:00=1" and "01:00-03:00=2" overlap at 01:00',
    ],
    [
      { "beacon-price": "cheap", "beacon-price-script": "/opt/price" },
      {},
      '--beacon-price: "cheap" has no valid price',
    ],
  ])("refuses %j and names the setting", (flags, env, message) => {
    expect(() => source(flags, env)).toThrow(SettingsError);
    expect(() => source(flags, env)).toThrow(message);
  });
});
