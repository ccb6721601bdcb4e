/** Tests the gRPC service Probes from the client to the handler and back. The probe events are scripted. */
import { streamOverGrpc } from "../../../../src/api/client/grpc-call.js";
import { requestProbes, requestScan } from "../../../../src/api/client/probe-client.js";
import { ProbesDefinition } from "../../../../src/api/messages/service-definition.js";
import { GrpcApi } from "../../../../src/api/server/grpc-server.js";
import type { ProbeSample } from "../../../../src/beacon/quality/statistics.js";
import type { OnDemandEvent, ProbedNode } from "../../../../src/sidecar/probe/on-demand-probes.js";
import type { ScanFigures } from "../../../../src/sidecar/probe/scan/on-demand-scan.js";
import { grpcOptions } from "../../../harness/api-options.js";

const TARGET = { host: "node-2", port: 862 };
const REQUEST = { ...TARGET, count: 5, intervalMs: 10, timeoutMs: 20, sizeBytes: 200, giveUpAfter: 3 };
const NODE: ProbedNode = {
  node: "node-2",
  address: "192.0.2.2",
  port: 862,
  sizeBytes: 200,
  consulStatus: "alive",
  isKnown: true,
  isGuest: true,
};
const refused = { "bad-hmac": 2 } as Extract<OnDemandEvent, { end: unknown }>["end"]["refused"];
const ignore = { onHost: () => {}, onSample: () => {} };

let api: GrpcApi;
afterEach(() => api.close(0));

/** Starts a server that sends `events` for every run. With `staysOpen`, a run ends only when the client cancels it. */
async function serve(events: OnDemandEvent[], { staysOpen = false } = {}) {
  const requests: unknown[] = [];
  api = new GrpcApi(
    grpcOptions({
      probes: {
        run: async (request, send, signal) => {
          requests.push(request);
          for (const event of events) send(event);
          if (staysOpen && !signal.aborted) await new Promise((resolve) => signal.addEventListener("abort", resolve));
        },
      },
    }),
  );
  return { address: `127.0.0.1:${(await api.start()).port}`, requests };
}

describe("requestProbes", () => {
  test("passes the request to the sidecar, and returns samples of every outcome unchanged", async () => {
    const reply = { sentAtMs: 1_000, reflectorSequence: 7, reordered: true };
    const samples: ProbeSample[] = [
      { outcome: "received", sequence: 0, ...reply, rttUs: 350 },
      { outcome: "lost", sequence: 1, sentAtMs: 1_010 },
      { outcome: "discarded", sequence: 2, ...reply },
      { outcome: "late", sequence: 3, ...reply, reordered: false },
      { outcome: "duplicate", sequence: 4, ...reply },
    ];
    const end = { refused };
    const { address, requests } = await serve([{ host: NODE }, ...samples.map((sample) => ({ sample })), { end }]);
    const reported: unknown[] = [];
    const report = (value: unknown) => void reported.push(value);
    const result = await requestProbes(REQUEST, { onHost: report, onSample: report }, { address });
    expect(result).toEqual({ host: NODE, samples, end });
    expect(reported).toEqual([NODE, ...samples]);
    expect(requests).toEqual([REQUEST]);
  });

  test("returns the error code of an unreachable node, and skips an outcome of a later release", async () => {
    const sample = { outcome: "mangled", sequence: 0, sentAtMs: 1 } as unknown as ProbeSample;
    const end = { refused, unreachable: "EHOSTUNREACH" };
    const { address } = await serve([{ host: { ...NODE, consulStatus: undefined } }, { sample }, { end }]);
    expect(await requestProbes(REQUEST, ignore, { address })).toEqual({
      host: { ...NODE, consulStatus: "" },
      samples: [],
      end,
    });
  });

  test("returns the sidecar's refusal together with the node", async () => {
    const { address } = await serve([{ refusal: "unknown-host", host: NODE }]);
    expect(await requestProbes(REQUEST, ignore, { address })).toEqual({ refusal: "unknown-host", host: NODE });
  });

  test("returns the samples so far if the signal aborts", async () => {
    const sample: ProbeSample = { outcome: "lost", sequence: 0, sentAtMs: 1 };
    const { address } = await serve([{ host: NODE }, { sample }], { staysOpen: true });
    const interrupt = new AbortController();
    const listeners = { ...ignore, onSample: () => interrupt.abort() };
    const result = await requestProbes(REQUEST, listeners, { address, signal: interrupt.signal });
    expect(result).toEqual({ host: NODE, samples: [sample], end: { refused: {} } });
  });
});

describe("requestScan", () => {
  test("returns the scan's figures unchanged", async () => {
    const figures: ScanFigures = {
      sent: 450,
      lost: 20,
      newFlows: 100,
      answeredNewFlows: 99,
      isLossy: true,
      blocksNewFlows: false,
      rttUs: 400,
      mtu: 1_500,
      packetBytes: 1_400,
      tcp: "blocked",
      tcpPort: 8301,
    };
    const { address, requests } = await serve([{ host: NODE }, { scan: figures }]);
    expect(await requestScan(TARGET, () => {}, { address })).toEqual({ host: NODE, figures });
    expect(requests).toEqual([{ isScan: true, ...TARGET }]);
  });

  test("returns the sidecar's refusal", async () => {
    const { address } = await serve([{ refusal: "unknown-host" }]);
    expect(await requestScan(TARGET, () => {}, { address })).toEqual({ refusal: "unknown-host" });
  });

  test("returns an empty refusal if the signal aborts", async () => {
    const { address } = await serve([{ host: NODE }], { staysOpen: true });
    const interrupt = new AbortController();
    const result = await requestScan(TARGET, () => interrupt.abort(), { address, signal: interrupt.signal });
    expect(result).toEqual({ refusal: "" });
  });
});

describe("streamOverGrpc", () => {
  test("fails with `deadline` if the first response does not arrive in time", async () => {
    const { address } = await serve([], { staysOpen: true });
    const stream = streamOverGrpc(ProbesDefinition.Scan, TARGET, { address }, { maxBytes: 1_000, firstMs: 20 });
    await expect(stream.next()).rejects.toMatchObject({
      code: "deadline",
      message: expect.stringContaining("no answer in 0.02 s"),
    });
  });
});
