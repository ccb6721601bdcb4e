import { ConsulError, type ConsulErrorCode } from "../../../../src/agents/consul/api.js";
import { HealthLog } from "../../../../src/runtime/telemetry/health-log.js";
import { manualClock } from "../../../harness/manual-clock.js";
import { recordingLogger } from "../../../harness/loggers.js";

function fixture() {
  const { logger, lines } = recordingLogger((fields, _, level) => [level, fields] as const);
  const clock = manualClock();
  const log = new HealthLog({ dependency: "consul", logger, clock });
  return { lines, clock, log };
}
const failure = (code: ConsulErrorCode, permission?: string) =>
  new ConsulError(code, "kv.put", "why", permission === undefined ? {} : { permission });

describe("HealthLog", () => {
  it("logs once when the dependency goes down and once when it recovers, however often it fails", () => {
    const { lines, clock, log } = fixture();
    log.up();
    log.up();
    expect(lines).toEqual([]); // The first success is not logged.
    for (let i = 0; i < 100; i += 1) log.down(failure(i % 2 === 0 ? "timeout" : "unreachable"));
    clock.ms = 42_000;
    log.up();
    log.up();
    expect(lines).toEqual([
      ["warn", { dependency: "consul", code: "timeout", reason: "why" }],
      ["info", { dependency: "consul", downForMs: 42_000, failures: 100 }],
    ]);
    expect(log.state).toBe("up");
  });

  it("logs a refusal as an error, and logs again if another permission is missing", () => {
    const { lines, log } = fixture();
    for (const permission of ["key:write", "key:write", "event:write"]) log.down(failure("permission", permission));
    expect(lines.map(([level, fields]) => [level, (fields as { permission?: string }).permission])).toEqual([
      ["error", "key:write"],
      ["error", "event:write"],
    ]);
    expect(log.state).toBe("refused");
  });

  it("ignores an aborted request, and treats an unknown error as transient", () => {
    const { lines, log } = fixture();
    log.down(failure("aborted"));
    expect(log.state).toBe("unknown");
    log.down("odd");
    expect(lines).toEqual([["warn", { dependency: "consul", reason: "odd" }]]);
  });
});
