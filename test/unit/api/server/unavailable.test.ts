/** Tests over real sockets what callers get from a sidecar that is starting, or whose Nomad is down. */
import { listCluster } from "../../../../src/api/client/client.js";
import { UnavailableError } from "../../../../src/api/messages/api-error.js";
import { GrpcApi } from "../../../../src/api/server/grpc-server.js";
import { HttpApi } from "../../../../src/api/server/http-server.js";
import { grpcOptions, httpOptions } from "../../../harness/api-options.js";
import { linkedView } from "../../../harness/links.js";
import { NOMAD_TOKEN, someGuard } from "../../../harness/some-guard.js";

const headers = { "x-nomad-token": NOMAD_TOKEN };
const starting = { reader: { list: () => Promise.reject(new UnavailableError("starting")) } };
const withoutNomad = { guard: someGuard({ readers: { refusalOf: () => Promise.reject(new Error("no leader")) } }) };

async function listOverGrpc(options: Parameters<typeof grpcOptions>[0], timeoutMs = 10_000) {
  const api = new GrpcApi(grpcOptions(options));
  const address = `127.0.0.1:${(await api.start()).port}`;
  try {
    return await listCluster({ address, headers, timeoutMs });
  } finally {
    await api.close(0);
  }
}

describe.each([
  { state: "is starting", options: starting, code: "starting", text: "has not read the cluster" },
  { state: "cannot check a token", options: withoutNomad, code: "unchecked-token", text: "no leader" },
])("a sidecar that $state", ({ options, code, text }) => {
  test("responds to /list with 503", async () => {
    const api = new HttpApi(httpOptions(options));
    const response = await fetch(`http://127.0.0.1:${(await api.start()).port}/list`, { headers });
    const body = await response.text();
    await api.close(0);
    expect([response.status, body]).toEqual([503, expect.stringContaining(text)]);
  });

  test(`fails List with UNAVAILABLE, which the client knows as ${code}`, async () => {
    const UNAVAILABLE = 14;
    await expect(listOverGrpc(options, 2_000)).rejects.toMatchObject({ code, cause: { code: UNAVAILABLE } });
  });
});

test("listCluster: waits for a sidecar that is starting", async () => {
  let calls = 0;
  const list = async () => ((calls += 1) < 3 ? starting.reader.list() : [linkedView(7, [])]);
  expect((await listOverGrpc({ reader: { list } })).views.map(({ name }) => name)).toEqual(["node-7"]);
});
