/** Tests the text and JSON output of `hypercore probe`. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { Ajv2020 } from "ajv/dist/2020.js";
import { type ProbeSample, summarizeProbes } from "../../../../src/beacon/quality/statistics.js";
import {
  probeDocument,
  probeHeaderLine,
  probeLine,
  probeSummary,
  summaryDocument,
} from "../../../../src/cli/probe/probe-output.js";
import {
  type ProbedTarget,
  type ProbeFindings,
  diagnoseUnansweredRun,
  type SidecarReport,
} from "../../../../src/cli/probe/probe-problem.js";
import { projectRoot } from "../../../../src/runtime/project-root.js";

const target: ProbedTarget = {
  host: "far.example",
  address: "192.0.2.9",
  port: 8862,
  authenticated: false,
  sizeBytes: 44,
};
const at = (sequence: number) => ({ sequence, sentAtMs: 1_000 + sequence });
const received = (sequence: number, rttUs: number, reflectorSequence = sequence): ProbeSample => ({
  outcome: "received",
  ...at(sequence),
  rttUs,
  reflectorSequence,
  reordered: false,
});
const lost = (sequence: number): ProbeSample => ({ outcome: "lost", ...at(sequence) });
const note = (outcome: "late" | "duplicate" | "discarded", sequence: number): ProbeSample => ({
  outcome,
  ...at(sequence),
  reflectorSequence: sequence,
  reordered: outcome === "late",
});

function findings(samples: ProbeSample[], more: Partial<ProbeFindings> = {}): ProbeFindings {
  const rtts = samples.flatMap((sample) => (sample.outcome === "received" ? [sample.rttUs] : []));
  return {
    summary: summarizeProbes(samples, { startMs: 1_000, endMs: 9_000 }),
    leftOut: 0,
    refused: { "bad-hmac": 0, unmatched: 0 },
    ...(rtts.length === 0 ? {} : { maxUs: Math.max(...rtts) }),
    ...more,
  };
}

describe("probeHeaderLine and probeLine", () => {
  test("describe the target and each kind of outcome", () => {
    expect(probeHeaderLine(target)).toBe(
      "PROBE far.example (192.0.2.9) port 8862 (UDP, STAMP, unauthenticated), 44 bytes",
    );
    expect(probeHeaderLine({ ...target, host: "::1", address: "::1", authenticated: true, sizeBytes: 112 })).toBe(
      "PROBE ::1 port 8862 (UDP, STAMP, authenticated), 112 bytes",
    );
    expect(
      [received(0, 52.4), lost(1), note("late", 1), note("duplicate", 0), note("discarded", 2)].map(probeLine),
    ).toEqual([
      "seq=0  0.052 ms",
      "seq=1  no answer",
      "seq=1  answered too late, out of order",
      "seq=0  duplicate answer",
      "seq=2  answered, but without a usable time",
    ]);
  });
});

describe("probeSummary", () => {
  test("prints counts, loss by direction, round-trip times, jitter and delay variation", () => {
    // The reply to probe 3 has the reflector's sequence number 2, so one of the two lost probes reached the reflector.
    const samples = [received(0, 100), lost(1), lost(2), received(3, 300, 2), note("duplicate", 3)];
    expect(probeSummary(target, findings(samples)).split("\n")).toEqual([
      "",
      "--- far.example (192.0.2.9) port 8862 ---",
      "probes  4 sent, 2 received, 50.00% lost, 1 duplicates",
      "lost    1 forward, 1 backward, 0 not known, longest burst 2",
      "rtt     min 0.100  p50 0.100  p95 0.300  p99 0.300  max 0.300 ms",
      "jitter  0.013 ms (RFC 3550)",
      "pdv     p95 0.200  p99 0.200 ms over the minimum (RFC 5481)",
      "timing  inexact: it can include a wait for a CPU",
    ]);
  });

  test("says that the times are exact, and keeps an inexact one out of their jitter", () => {
    const exact = [11, 27].map((rttUs, at) => ({ ...received(at + 1, rttUs), isExact: true as const }));
    expect(probeSummary(target, findings([received(0, 900), ...exact], { maxUs: 27 })).split("\n")).toEqual(
      expect.arrayContaining([
        "probes  3 sent, 3 received, 0.00% lost",
        "rtt     min 0.011  p50 0.011  p95 0.027  p99 0.027  max 0.027 ms",
        "jitter  0.001 ms (RFC 3550)",
        "timing  exact, by the kernels of both hosts",
      ]),
    );
  });

  test("omits unknown values and gives no loss direction for a stateless reflector", () => {
    expect(probeSummary(target, findings([received(0, 100), lost(1), received(2, 90)]))).toContain("direction unknown");
    const one = probeSummary(target, findings([received(0, 100)], { leftOut: 7 }));
    expect(one).not.toMatch(/jitter|NaN|undefined/);
    expect(one).toContain("7 samples before them are left out");
    expect(probeSummary(target, findings([lost(0), note("late", 0)]))).toContain(
      "All answers were too late. Set a longer time with -W.",
    );
  });
});

describe("diagnoseUnansweredRun", () => {
  test.each<[string, Partial<ProbeFindings>, Partial<ProbedTarget>, string, string]>([
    ["no reply", {}, {}, "no-answer", "the host is down, or a firewall blocks UDP port 8862"],
    ["no reply to an unauthenticated probe", {}, {}, "no-answer", "answers only if you use its key"],
    [
      "no reply to an authenticated probe",
      {},
      { authenticated: true },
      "no-answer",
      "another key, or without a key, does not answer",
    ],
    ["ICMP port unreachable", { unreachable: "ECONNREFUSED" }, {}, "port-unreachable", "No program uses UDP port 8862"],
    ["no route", { unreachable: "ENETUNREACH" }, {}, "unreachable", "Cannot reach 192.0.2.9 (ENETUNREACH)"],
    ["a local firewall", { unreachable: "EPERM" }, {}, "not-permitted", "does not allow sending the probes"],
    [
      "another key",
      { refused: { "bad-hmac": 2 } },
      { authenticated: true },
      "bad-hmac",
      "2 answers had no HMAC, or an HMAC made with a different key",
    ],
    ["another program on the port", { refused: { short: 1, unmatched: 2 } }, {}, "no-stamp", "short 1, unmatched 2"],
  ])("diagnoses %s and gives advice", (_, more, of, code, message) => {
    const problem = diagnoseUnansweredRun({ ...target, ...of }, findings([lost(0)], more));
    expect(problem).toEqual({ code, message: expect.stringContaining(message) });
    expect(probeSummary({ ...target, ...of }, findings([lost(0)], more))).toContain(message);
  });

  const REPORT = { at: "127.0.0.1:8000", node: "web-17", address: "192.0.2.9", port: 8862, consulStatus: "alive" };
  const { at: SIDECAR_ADDRESS } = REPORT;
  const CLOSED = { unreachable: "ECONNREFUSED" };
  test.each<[string, SidecarReport, Partial<ProbeFindings>, string, string]>([
    [
      "a host that is down for Consul",
      { ...REPORT, consulStatus: "failed" },
      {},
      "no-answer",
      "Consul reports web-17 as failed.",
    ],
    [
      "a closed port of a host that is up",
      REPORT,
      CLOSED,
      "port-unreachable",
      "No program uses UDP port 8862 on web-17",
    ],
    ["an unresponsive host that is up", REPORT, {}, "no-answer", "a firewall blocks UDP port 8862"],
    [
      "an unresponsive host of a small cluster",
      { ...REPORT, isKnown: false },
      {},
      "no-answer",
      "UDP port 8862.\nA stateless firewall must also allow the replies",
    ],
    ["large probes where small ones pass", REPORT, { smallProbesPass: true }, "no-answer", "Check the MTU"],
    ["no route, as the system says", REPORT, { unreachable: "ENETUNREACH" }, "unreachable", "Cannot reach 192.0.2.9"],
    [
      "a host without a sidecar",
      { ...REPORT, refusal: "no-sidecar" },
      CLOSED,
      "port-unreachable",
      "No sidecar runs on web-17.",
    ],
    [
      "a host that left",
      { ...REPORT, refusal: "no-sidecar", consulStatus: "left" },
      {},
      "no-answer",
      "Consul reports web-17 as left.",
    ],
    [
      "a record that cannot be used",
      { ...REPORT, refusal: "not-trusted" },
      {},
      "no-answer",
      "cluster list --node web-17",
    ],
    ["the node itself", { ...REPORT, refusal: "itself" }, {}, "no-answer", "web-17 is the node that sends the probes."],
    [
      "another port than the sidecar's",
      { ...REPORT, refusal: "other-port", port: 9862 },
      {},
      "no-answer",
      "answers probes at port 9862.",
    ],
    [
      "a sidecar that does not probe",
      { at: SIDECAR_ADDRESS, refusal: "not-ready" },
      {},
      "no-answer",
      "has not joined the cluster yet",
    ],
    [
      "a host outside of the cluster",
      { at: SIDECAR_ADDRESS, refusal: "unknown-host" },
      {},
      "no-answer",
      "far.example is not a node of this cluster.",
    ],
    [
      "a reason of a later release",
      { at: SIDECAR_ADDRESS, refusal: "tired" },
      {},
      "no-answer",
      "did not send the probes: tired.",
    ],
    [
      "no sidecar here",
      { at: SIDECAR_ADDRESS, failure: "no sidecar answers" },
      {},
      "no-answer",
      "nodes of its cluster: no sidecar answers",
    ],
  ])("uses the sidecar's report to explain %s", (_, sidecarReport, more, code, message) => {
    const found = findings([lost(0), lost(1)], { ...more, sidecarReport });
    expect(diagnoseUnansweredRun(target, found)).toEqual({ code, message: expect.stringContaining(message) });
    const text = probeSummary(target, found);
    expect(text).toContain(`not measured: 2 probes sent, none answered\n`);
    expect(text).not.toMatch(/%|undefined/);
  });

  test("reports no loss if no probe finished, and no problem if one got a reply", () => {
    expect(diagnoseUnansweredRun(target, findings([]))?.code).toBe("none-finished");
    expect(probeSummary(target, findings([]))).toContain("not measured: 0 probes sent, none answered\n");
    expect(
      diagnoseUnansweredRun(target, findings([lost(0), received(1, 5)], { unreachable: "ECONNREFUSED" })),
    ).toBeUndefined();
  });
});

describe("probeHeaderLine", () => {
  test("escapes control characters in the host name", () => {
    expect(probeHeaderLine({ ...target, host: "a\u001b[2J" })).toContain("a\\u001b[2J");
  });
});

describe("probeDocument and summaryDocument", () => {
  const schema = JSON.parse(readFileSync(join(projectRoot(), "schemas/probe.schema.json"), "utf8")) as {
    $defs: Record<string, { properties: object }>;
  };
  const validate = new Ajv2020({ strict: true, allowUnionTypes: true }).compile(schema);
  const cases = [
    ...[received(0, 52.4), lost(1), note("late", 1), note("duplicate", 0), note("discarded", 2)].map(probeDocument),
    summaryDocument(target, findings([received(0, 100), lost(1), received(2, 300, 1), note("discarded", 3)])),
    summaryDocument(target, findings([lost(0)], { unreachable: "ECONNREFUSED" })),
    summaryDocument(target, findings([])),
    { schemaVersion: 1, error: { code: "unresolvable", message: "no", exitCode: 1 } },
  ];

  test.each(cases)("produce %j with exactly the fields of the schema", (document) => {
    validate(JSON.parse(JSON.stringify(document)));
    expect(validate.errors).toBeNull();
    const kind = "type" in document ? document.type : "error";
    expect(Object.keys(document).sort()).toEqual(Object.keys(schema.$defs[kind]?.properties ?? {}).sort());
  });

  test("have a schema that rejects a missing field and an invalid outcome", () => {
    const [first] = cases;
    expect(validate({ ...first, outcome: "maybe" })).toBe(false);
    const { rttMs: _, ...missing } = first as ReturnType<typeof probeDocument>;
    expect(validate(missing)).toBe(false);
  });

  test("use milliseconds and ratios, and null for unknown values", () => {
    const unanswered = summaryDocument(target, findings([lost(0)]));
    expect(unanswered).toMatchObject({
      answered: false,
      loss: null,
      rtt: null,
      jitter: null,
      pdv: null,
      problem: { code: "no-answer" },
    });
    expect(summaryDocument(target, findings([received(0, 100), received(1, 300)]))).toMatchObject({
      answered: true,
      rtt: { minMs: 0.1, p50Ms: 0.1, maxMs: 0.3 },
      jitter: { ms: 0.0125 },
      pdv: { p95Ms: 0.2 },
      problem: null,
    });
    expect(summaryDocument(target, findings([]))).toMatchObject({ loss: null });
    expect(probeDocument(lost(0))).toMatchObject({ rttMs: null });
  });
});
