/**
 * Measures a server's memory under abusive clients: unknown senders at the bandwidth test port, a peer that floods it
 * with control lines, web UI clients that stop reading, and federation clients that read no response or query policies
 * without a pause. Each row has its own server process.
 */
import { type ChildProcess, fork } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import http2 from "node:http2";
import { connect } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { pino } from "pino";
import { BeaconNetworkDefinition } from "../src/api/messages/service-definition.js";
import { grpcService } from "../src/api/server/calls.js";
import { GrpcPort } from "../src/api/server/grpc-port.js";
import { federationCalls, FederationCallsDefinition } from "../src/features/federation/service.js";
import { ibrl } from "../src/proto/messages.js";
import { systemClock } from "../src/runtime/clock.js";
import { BandwidthSender } from "../src/features/bandwidth/sender.js";
import { encodeLine, computeRequestMac } from "../src/features/bandwidth/wire.js";
import { NETWORK_IDENTITY, someNetwork } from "../test/harness/network.js";
import { someGuard } from "../test/harness/some-guard.js";
import { fullView } from "../test/harness/node-views.js";
import { servePage } from "../test/harness/shown-cluster.js";
import { memory } from "./proc.js";
import { runBench } from "./report.js";

const HOST = "127.0.0.1";
const KEY = Buffer.alloc(32, 7);
const TESTER = "ab".repeat(32);
const NODES = 1_000;
const CALLS = 500;

type Load = (port: number) => void;
const LOADS: readonly { what: string; server: keyof typeof SERVERS; load: Load }[] = [
  { what: "bandwidth tests: 1,000 connections of strangers", server: "tests", load: holdUnknownConnections },
  { what: "bandwidth tests: a neighbour that only sends lines", server: "tests", load: floodControlLines },
  { what: "100 open pages, none read", server: "page", load: openUnreadPages },
  { what: "federation: 500 lists, none read", server: "network", load: (port) => floodCalls(port, "ListNodes", 0) },
  { what: "federation: 500 policies", server: "network", load: (port) => floodCalls(port, "QueryPolicy", 65_535) },
];

const SERVERS = {
  async tests(): Promise<number> {
    const sender = new BandwidthSender({
      keyOf: (key) => (key === TESTER ? KEY : undefined),
      refuse: () => undefined,
      ended: () => {},
    });
    const port = 20_000 + (process.pid % 10_000);
    await sender.listen({ host: HOST, port });
    return port;
  },
  async page(): Promise<number> {
    const { url } = await servePage({ hosts: NODES });
    return Number(new URL(url).port);
  },
  async network(): Promise<number> {
    const { nonces } = someNetwork();
    const views = Array.from({ length: NODES }, (_, i) => fullView({ name: `node-${String(i)}`, key: 1 + (i % 200) }));
    const members = views.map(() => ({
      member: { beacon: { sealed: randomBytes(300) }, attestation: { sealed: randomBytes(280) } },
      proof: Array.from({ length: 10 }, () => randomBytes(32)),
    }));
    const listing = { sealedRoot: randomBytes(200), members };
    const bind = { host: HOST, port: 0 };
    const options = { bind, insecureBind: false, guard: someGuard(), logger: pino({ level: "silent" }) };
    const server = new GrpcPort(options);
    server.serve(
      grpcService(
        FederationCallsDefinition,
        federationCalls({
          memberStore: { list: () => listing, views: () => views, admitted: new Set() } as never,
          nonces,
          identity: NETWORK_IDENTITY,
          clock: systemClock,
          onAccepted: () => {},
          onRefused: () => {},
        }),
      ),
    );
    return (await server.start()).port;
  },
};

const serverName = process.argv[2] as keyof typeof SERVERS;
if (process.send !== undefined && serverName in SERVERS) process.send(await SERVERS[serverName]());
else
  await runBench({ seconds: 20 }, async ({ seconds }, signal) => {
    const rows: { what: string; before: number; most: number }[] = [];
    for (const { what, server, load } of LOADS) {
      const child: ChildProcess = fork(import.meta.filename, [server]);
      try {
        const [port] = (await once(child, "message", { signal })) as [number];
        const used = () => memory(child.pid ?? 0).rssMb;
        const before = used();
        let most = before;
        load(port);
        for (let i = 0; i < seconds * 10; i += 1) {
          await sleep(100, undefined, { signal });
          most = Math.max(most, used());
        }
        rows.push({ what, before, most });
      } finally {
        child.kill();
      }
    }
    return {
      title: "Memory of a server whose clients take all that they can get",
      method: `Method: resident memory of the server's process before, and the most in ${String(seconds)} s. The network has 1,000 nodes.`,
      columns: [
        { key: "what", heading: "Clients" },
        { key: "before", heading: "Before, MB" },
        { key: "most", heading: "Most, MB" },
      ],
      rows,
    };
  });

function holdUnknownConnections(port: number): void {
  for (let i = 0; i < 1_000; i += 1) {
    const hold = (): void => {
      const socket = connect(port, HOST);
      socket.on("error", () => {}).on("close", () => setTimeout(hold, 500));
      socket.resume();
    };
    hold();
  }
}

/** Floods a bandwidth test with control lines, and starts the next test when the server ends one. */
function floodControlLines(port: number): void {
  const block = Array.from({ length: 100_000 }, (_, octets) => encodeLine({ octets })).join("");
  const id = Math.floor(Math.random() * 2 ** 32);
  const socket = connect(port, HOST);
  socket.on("error", () => {}).on("close", () => setTimeout(() => floodControlLines(port), 100));
  socket.once("data", (octets) => {
    const { salt } = JSON.parse(octets.toString()) as { salt: string };
    socket.write(encodeLine({ key: TESTER, id, mac: computeRequestMac(KEY, salt, id) }) + block);
    socket.pause();
  });
}

function openUnreadPages(port: number): void {
  for (let i = 0; i < 100; i += 1) {
    const socket = connect(port, HOST, () => socket.write("GET /page/live HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n"));
    socket.on("error", () => {}).pause();
  }
}

function floodCalls(port: number, method: "ListNodes" | "QueryPolicy", initialWindowSize: number): void {
  const policy = Buffer.from('{"version":2,"name":"any","mode":"enforce","rules":{"max_latency_ms":30}}');
  const message = method === "ListNodes" ? new Uint8Array() : ibrl.v1.NetworkPolicyQuery.encode({ policy }).finish();
  const head = Buffer.alloc(5);
  head.writeUInt32BE(message.length, 1);
  // The server accepts 100 concurrent calls on each connection.
  for (let i = 0; i < CALLS / 100; i += 1) {
    const session = http2.connect(`http://${HOST}:${String(port)}`, { settings: { initialWindowSize } });
    session.on("error", () => {});
    for (let call = 0; call < 100; call += 1)
      setTimeout(() => {
        if (session.destroyed) return;
        const request = session.request({
          ":method": "POST",
          ":path": BeaconNetworkDefinition[method].path,
          "content-type": "application/grpc",
          te: "trailers",
        });
        request.on("error", () => {});
        if (initialWindowSize > 0) request.resume();
        request.end(Buffer.concat([head, message]));
      }, call * 100); // The pace stays within the server's rate limit for one client.
  }
}
