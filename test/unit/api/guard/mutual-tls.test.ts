/**
 * Tests mTLS on both ports over real sockets: which clients are admitted, certificate reloading, and error messages.
 */
import { copyFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { once } from "node:events";
import { Agent, request } from "node:https";
import { type AddressInfo, createServer, type Socket } from "node:net";
import { join } from "node:path";
import { connect as connectTls } from "node:tls";
import { jest } from "@jest/globals";
import { pino } from "pino";
import type { ClientTls } from "../../../../src/api/client/client-tls.js";
import { callSidecar, listNodes } from "../../../../src/api/client/client.js";
import { beaconAttestEvent } from "../../../../src/api/server/event-calls.js";
import { createPeerCheck } from "../../../../src/features/pinned-workloads/api/peer-call.js";
import { Attestor } from "../../../../src/sidecar/view/attestor.js";
import { eventually } from "../../../harness/cluster.js";
import { identity, NOW_MS, verifiedBeacon, verifiedState } from "../../../harness/records.js";
import { GrpcApi } from "../../../../src/api/server/grpc-server.js";
import { HttpApi } from "../../../../src/api/server/http-server.js";
import { ClusterServiceDefinition } from "../../../../src/api/messages/service-definition.js";
import { TlsFiles } from "../../../../src/api/guard/tls-files.js";
import { missing, testUnless } from "../../../harness/needs.js";
import { type Certificate, TestCa } from "../../../harness/certificates.js";
import { BEARER, someGuard } from "../../../harness/some-guard.js";
import { tempDir } from "../../../harness/temp-dir.js";
import { manualClock } from "../../../harness/manual-clock.js";
import { grpcOptions, httpOptions } from "../../../harness/api-options.js";
import { silentLogger } from "../../../harness/loggers.js";
import { cleanupsAfterEach } from "../../../harness/cleanups.js";

const OPS = "spiffe://11111111-2222.consul/ns/default/dc/dc1/svc/ops";
let directory: string;
let ca: TestCa;
let otherCa: TestCa;
let server: Certificate;
let ops: Certificate;
let foreignCertificate: Certificate;
const paths = () => ({
  certFile: join(directory, "cert.pem"),
  keyFile: join(directory, "key.pem"),
  clientCaFile: join(directory, "ca.pem"),
});

const test = testUnless(missing("openssl"));

beforeAll(() => {
  directory = tempDir("ibrl-mtls-");
  ca = new TestCa(directory, "ours");
  otherCa = new TestCa(directory, "theirs");
  server = ca.issue(
    "DNS:node-1.example",
    "IP:127.0.0.1",
    "URI:spiffe://11111111-2222.consul/ns/default/dc/dc1/svc/ibrl-beacon",
  );
  ops = ca.issue(`URI:${OPS}`, "DNS:ops.example");
  foreignCertificate = otherCa.issue("DNS:ops.example");
});

function install(certificate: Certificate, clients: TestCa): void {
  rmSync(paths().certFile, { force: true }); // The file may be a symlink from an earlier test.
  copyFileSync(certificate.certFile, paths().certFile);
  copyFileSync(certificate.keyFile, paths().keyFile);
  copyFileSync(clients.caFile, paths().clientCaFile);
}

const cleanups = cleanupsAfterEach();

async function serve(options: { allowed?: string[]; plain?: boolean } = {}) {
  install(server, ca);
  const lines: Record<string, unknown>[] = [];
  const tls = new TlsFiles(
    paths(),
    pino({ level: "info" }, { write: (line: string) => void lines.push(JSON.parse(line) as Record<string, unknown>) }),
  );
  const common = {
    guard: someGuard({ allowed: options.allowed ?? [] }),
    ...(options.plain === true ? {} : { tls }),
  };
  const grpc = new GrpcApi(grpcOptions(common));
  const http = new HttpApi(httpOptions(common));
  const [{ port }, { port: httpPort }] = [await grpc.start(), await http.start()];
  cleanups.push(
    () => grpc.close(0),
    () => http.close(0),
  );
  return {
    tls,
    lines,
    address: `127.0.0.1:${String(port)}`,
    port,
    httpPort,
    httpAddress: `127.0.0.1:${String(httpPort)}`,
  };
}

const clientTls = (certificate: Certificate, more: Partial<ClientTls> = {}): ClientTls => ({
  ca: ca.ca,
  cert: certificate.cert,
  key: certificate.key,
  ...more,
});
const list = (address: string, tls?: ClientTls) => listNodes({ address, tls, timeoutMs: 20_000 });
const spawn = (address: string, tls: ClientTls, headers = {}) =>
  callSidecar(ClusterServiceDefinition.Spawn, {}, { address, tls, headers, timeoutMs: 20_000 });

describe("createPeerCheck", () => {
  const state = verifiedState({ node: "node-1" }, identity(1));
  const attestor = (by: number) =>
    new Attestor({
      self: {
        records: {
          beacon: verifiedBeacon({ node: "node-1" }, identity(by)),
          state: verifiedState({ node: "node-1" }, identity(by)),
        },
        identity: identity(by),
      },
      clock: manualClock(NOW_MS),
      onSigned: () => {},
    });
  const peerCheckWith = (certificate: Certificate, authority = ca) =>
    createPeerCheck({
      tls: () => ({ ca: authority.ca, cert: certificate.cert, key: certificate.key }),
      clock: manualClock(NOW_MS),
    });
  async function peer(by: number): Promise<{ host: string; port: number }> {
    install(server, ca);
    const tls = new TlsFiles(paths(), silentLogger);
    const grpc = new GrpcApi(grpcOptions({ tls, events: [beaconAttestEvent(attestor(by))] }));
    cleanups.push(() => grpc.close(0));
    return { host: "127.0.0.1", port: (await grpc.start()).port };
  }
  const { signal } = new AbortController();

  test("reports no problem if the peer signs a fresh nonce with the key of its node record", async () => {
    const at = await peer(1);
    // The peer has 0.8 s to respond, which a busy machine can miss, so the check is retried.
    await eventually(async () => expect(await peerCheckWith(ops)(at, state, signal)).toBeUndefined());
  });

  test("reports a problem if a sidecar with another key responds", async () => {
    const at = await peer(2);
    await eventually(async () =>
      expect(await peerCheckWith(ops)(at, state, signal)).toMatch(/^the sidecar at \S+ does not belong to this node/),
    );
  });

  test("reports a problem if the peer never responds or its port is closed", async () => {
    const held: Socket[] = [];
    const mute = createServer((socket) => void held.push(socket)).listen(0, "127.0.0.1");
    await once(mute, "listening");
    const { port } = mute.address() as AddressInfo;
    expect(await peerCheckWith(ops)({ host: "127.0.0.1", port }, state, signal)).toMatch(/does not answer/);
    for (const socket of held) socket.destroy();
    mute.close();
    await once(mute, "close");
    expect(await peerCheckWith(ops)({ host: "127.0.0.1", port }, state, signal)).toMatch(/does not answer/);
  });

  test("does not blame the peer if the two sides have certificates from different CAs", async () => {
    expect(await peerCheckWith(foreignCertificate)(await peer(1), state, signal)).toBeUndefined();
    expect(await peerCheckWith(ops, otherCa)(await peer(1), state, signal)).toBeUndefined();
  });
});

function https(
  port: number,
  certificate: Certificate | undefined,
  path: string,
  options: { method?: string; agent?: Agent; headers?: Record<string, string> } = {},
): Promise<{ status: number | undefined; body: string }> {
  return new Promise((resolve, reject) => {
    const sent = request(
      {
        host: "127.0.0.1",
        port,
        path,
        ca: ca.ca,
        ...(certificate && { cert: certificate.cert, key: certificate.key }),
        agent: false,
        ...options,
      },
      (response) => {
        let body = "";
        response.on("data", (chunk: Buffer) => (body += chunk.toString()));
        response.on("end", () => resolve({ status: response.statusCode, body }));
      },
    );
    sent.on("error", reject);
    sent.end();
  });
}

/** Resolves with the certificate, in base64, that the server presents to a new connection. */
const serverCertificateAt = (port: number) =>
  new Promise<string>((resolve, reject) => {
    const socket = connectTls(
      { host: "127.0.0.1", port, rejectUnauthorized: false, cert: ops.cert, key: ops.key },
      () => {
        resolve(socket.getPeerCertificate().raw.toString("base64"));
        socket.destroy();
      },
    );
    socket.on("error", reject);
  });

describe("GrpcApi with mTLS", () => {
  test("serves a client of the CA that expects the server's IP address, DNS name or SPIFFE URI", async () => {
    const { address } = await serve();
    expect(await list(address, clientTls(ops))).toEqual([]);
    expect(await list(address, clientTls(ops, { serverName: "node-1.example" }))).toEqual([]);
    expect(
      await list(
        address,
        clientTls(ops, { serverName: "spiffe://11111111-2222.consul/ns/default/dc/dc1/svc/ibrl-beacon" }),
      ),
    ).toEqual([]);
  });

  test("is rejected by a client that expects another server name or CA", async () => {
    const { address } = await serve();
    await expect(list(address, clientTls(ops, { serverName: "node-2.example" }))).rejects.toMatchObject({
      code: "tls",
      message: expect.stringContaining("node-2.example") as string,
    });
    await expect(
      list(address, clientTls(ops, { serverName: "spiffe://11111111-2222.consul/ns/default/dc/dc1/svc/web" })),
    ).rejects.toMatchObject({ code: "tls", message: expect.stringContaining("svc/web") as string });
    await expect(list(address, { ...clientTls(ops), ca: otherCa.ca })).rejects.toMatchObject({ code: "tls" });
  });

  test("rejects a client without a certificate or with one from another CA", async () => {
    const { address } = await serve();
    await expect(list(address, { ca: ca.ca })).rejects.toMatchObject({ name: "ApiError", code: "tls" });
    await expect(list(address, clientTls(foreignCertificate))).rejects.toMatchObject({ name: "ApiError", code: "tls" });
    expect(await list(address, clientTls(ops))).toEqual([]);
  });

  test("allows changes only with a certificate that --tls-allow names, or with other credentials", async () => {
    const { address } = await serve();
    for (const at of [address, (await serve({ allowed: ["web.example"] })).address]) {
      await expect(spawn(at, clientTls(ops))).rejects.toMatchObject({
        code: "denied",
        message: expect.stringContaining(OPS) as string,
      });
    }
    await expect(spawn(address, clientTls(ops), { authorization: BEARER.Authorization })).rejects.toMatchObject({
      code: "invalid",
    });
    const listed = await serve({ allowed: [OPS] });
    await expect(spawn(listed.address, clientTls(ops))).rejects.toMatchObject({ code: "invalid" });
  });
});

describe("HttpApi with mTLS", () => {
  test("serves only clients with a certificate from the CA", async () => {
    const { httpPort } = await serve();
    expect(await https(httpPort, ops, "/healthz")).toMatchObject({ status: 200 });
    await expect(https(httpPort, undefined, "/healthz")).rejects.toThrow();
    await expect(https(httpPort, foreignCertificate, "/healthz")).rejects.toThrow();
  });

  test("allows changes only with a certificate that --tls-allow names", async () => {
    const post = { method: "POST", headers: { "Content-Type": "application/json" } };
    expect(await https((await serve({ allowed: [OPS] })).httpPort, ops, "/spawn", post)).toMatchObject({ status: 400 });
    for (const allowed of [[], ["web.example"]])
      expect(await https((await serve({ allowed })).httpPort, ops, "/spawn", post)).toMatchObject({
        status: 403,
        body: expect.stringContaining(OPS) as string,
      });
  });
});

describe("TlsFiles", () => {
  test("uses a renewed certificate for new connections, and keeps existing connections open", async () => {
    const { tls, lines, httpPort, port } = await serve();
    const agent = new Agent({ keepAlive: true, maxSockets: 1 });
    cleanups.push(() => agent.destroy());
    expect(await https(httpPort, ops, "/healthz", { agent })).toMatchObject({ status: 200 });
    const openConnection = connectTls({
      host: "127.0.0.1",
      port,
      ca: ca.ca,
      cert: ops.cert,
      key: ops.key,
      ALPNProtocols: ["h2"],
    });
    // The server's SETTINGS frame shows that it accepted the connection.
    await new Promise((resolve) => openConnection.once("data", resolve));
    let closed = false;
    openConnection.on("close", () => (closed = true)).on("error", () => {});
    cleanups.push(() => openConnection.destroy());

    const renewed = ca.issue("IP:127.0.0.1");
    const before = await serverCertificateAt(httpPort);
    install(renewed, ca);
    tls.reloadIfChanged();
    const [http, grpc] = [await serverCertificateAt(httpPort), await serverCertificateAt(port)];
    expect(http).not.toBe(before);
    expect(grpc).toBe(http);
    expect(lines.map(({ msg }) => msg)).toEqual(["serving mTLS", "using the new TLS files for new connections"]);

    let connections = 0;
    agent.on("free", () => (connections += 1));
    const socketsBefore = Object.values(agent.freeSockets).flat()[0];
    expect(await https(httpPort, ops, "/healthz", { agent })).toMatchObject({ status: 200 });
    expect(Object.values(agent.freeSockets).flat()[0] ?? Object.values(agent.sockets).flat()[0]).toBe(socketsBefore);
    expect(connections).toBeLessThanOrEqual(1);
    // The server still responds on the old connection: it acknowledges the client's SETTINGS frame.
    openConnection.write(
      Buffer.concat([Buffer.from("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"), Buffer.from([0, 0, 0, 4, 0, 0, 0, 0, 0])]),
    );
    await new Promise((resolve) => openConnection.once("data", resolve));
    expect(closed).toBe(false);
  });

  test("admits the clients of a new client CA, and rejects those of the old one", async () => {
    const { tls, address } = await serve();
    install(server, otherCa);
    tls.reloadIfChanged();
    expect(await list(address, clientTls(foreignCertificate))).toEqual([]);
    await expect(list(address, clientTls(ops))).rejects.toMatchObject({ code: "tls" });
  });

  test.each<[string, () => void, RegExp]>([
    [
      "another certificate's key",
      () => copyFileSync(ops.keyFile, paths().keyFile),
      /--tls-key-file.*is not the key of/,
    ],
    [
      "half a certificate",
      () => writeFileSync(paths().certFile, server.cert.subarray(0, 200)),
      /--tls-cert-file.*has no valid/,
    ],
    [
      "a CA file without a certificate",
      () => writeFileSync(paths().clientCaFile, "-----BEGIN CERTIFICATE-----\n"),
      /--tls-client-ca-file.*has no valid/,
    ],
    ["a missing key file", () => rmSync(paths().keyFile), /--tls-key-file.*does not exist/],
    [
      "a symlink loop",
      () => (rmSync(paths().certFile), symlinkSync(paths().certFile, paths().certFile)),
      /--tls-cert-file.*ELOOP/,
    ],
  ])(
    "keeps the old files after an update with %s, logs one error, and loads the next valid files",
    async (_, corruptFiles, reason) => {
      const { tls, lines, address, httpPort } = await serve();
      corruptFiles();
      tls.reloadIfChanged();
      // The first failed check is not logged, because the files may still be being written.
      expect(lines).toHaveLength(1);
      tls.reloadIfChanged();
      tls.reloadIfChanged();
      expect(lines.slice(1)).toEqual([
        expect.objectContaining({
          level: 50,
          msg: "the new TLS files are not valid: still using the old ones",
          reason: expect.stringMatching(reason) as string,
        }),
      ]);
      expect(await list(address, clientTls(ops))).toEqual([]);
      const before = await serverCertificateAt(httpPort);
      install(ca.issue("IP:127.0.0.1"), ca);
      tls.reloadIfChanged();
      expect(await serverCertificateAt(httpPort)).not.toBe(before);
      expect(lines).toHaveLength(3);
    },
  );

  test("logs nothing while the files are unchanged", async () => {
    const { tls, lines } = await serve();
    tls.reloadIfChanged();
    expect(lines.map(({ msg }) => msg)).toEqual(["serving mTLS"]);
  });

  test("logs an error if the certificate has expired", async () => {
    const { tls, lines } = await serve();
    install(ca.issue("IP:127.0.0.1"), ca);
    const now = jest.spyOn(Date, "now").mockReturnValue(Date.parse("2200-01-01"));
    cleanups.push(() => now.mockRestore());
    tls.reloadIfChanged();
    expect(lines.at(-1)).toMatchObject({ level: 50, msg: expect.stringContaining("has expired") });
  });

  test("throws a SettingsError that names the flag if a file is missing at startup", () => {
    install(server, ca);
    rmSync(paths().clientCaFile);
    expect(() => new TlsFiles(paths(), silentLogger)).toThrow(
      expect.objectContaining({ name: "SettingsError", where: "--tls-client-ca-file" }),
    );
  });
});

describe("listNodes: errors for a wrong port or TLS mode", () => {
  test("says that the address is the HTTP port instead of the gRPC port", async () => {
    const { httpAddress } = await serve({ plain: true });
    await expect(list(httpAddress)).rejects.toMatchObject({
      code: "protocol",
      message: expect.stringMatching(/is not a gRPC port.*HTTP port/) as string,
    });
    await expect(list(httpAddress, clientTls(ops))).rejects.toMatchObject({ code: "protocol" });
  });

  test("says that the server requires TLS, or that it does not use TLS", async () => {
    const [secured, plain] = [await serve(), await serve({ plain: true })];
    await expect(list(secured.address)).rejects.toMatchObject({
      code: "tls",
      message: expect.stringContaining("requires TLS") as string,
    });
    for (const tls of [undefined, clientTls(ops)]) {
      await expect(list(secured.httpAddress, tls)).rejects.toMatchObject({
        code: "protocol",
        message: expect.stringContaining("HTTP port with TLS") as string,
      });
    }
    await expect(list(plain.address, clientTls(ops))).rejects.toMatchObject({
      code: "tls",
      message: expect.stringContaining("does not use TLS") as string,
    });
  });
});
