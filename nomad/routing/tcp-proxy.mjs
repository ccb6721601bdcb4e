// This example is a TCP proxy that takes its upstreams from `hypercore cluster route --watch`. New connections are
// spread over the instances that are as good as the best one. If none of those accepts, the next best gets the
// connection. It has no guard against overload, so the best instances must be able to carry the whole load.
// The command reads the instances from Consul, so it needs the CONSUL_* variables, also beside a sidecar.
// With ACLs, the sidecar needs NOMAD_TOKEN or IBRL_API_TOKEN_FILE. Without one, the command reads everything from Consul.
//
//   node tcp-proxy.mjs 127.0.0.1:9000 web policy.json [other flags of cluster route]
import { spawn } from "node:child_process";
import { connect, createServer } from "node:net";
import { createInterface } from "node:readline";

const CONNECT_TIMEOUT_MS = 2_000;

const [listen = "", service, policy, ...flags] = process.argv.slice(2);
const [hypercore, ...before] = (process.env.HYPERCORE ?? "hypercore").split(" ");
let upstreams = [];
let connections = 0;

const route = spawn(hypercore, [...before, "cluster", "route", service, "--policy", policy, "--watch", "--json", ...flags], { stdio: ["ignore", "pipe", "inherit"] });
createInterface({ input: route.stdout }).on("line", (line) => {
  // Each list is one line. The error with which the command ends has several.
  if (!/^\{.*\}$/.test(line)) return console.error(line);
  upstreams = JSON.parse(line).instances;
  console.log(`upstreams: ${upstreams.map(({ address, port }) => `${address}:${port}`).join(" ")}`);
});
route.once("close", (code) => process.exit(code ?? 1));
for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => route.kill());

const [, host, port] = /^(.*):(\d+)$/.exec(listen) ?? [];
createServer((client) => {
  client.on("error", () => client.destroy());
  const best = upstreams.filter(({ asGoodAsFirst }) => asGoodAsFirst);
  const turn = connections++ % Math.max(1, best.length);
  join(client, [...best.slice(turn), ...best.slice(0, turn), ...upstreams.slice(best.length)]);
}).listen(Number(port), host);

/** Pipes the client to the first upstream that accepts the connection. Closes the client's connection if none does. */
function join(client, [first, ...others]) {
  if (first === undefined) return client.destroy();
  const upstream = connect(first.port, first.address);
  const next = () => join(client, others);
  upstream.once("error", next);
  // A dead host refuses nothing, and Consul lists it for some seconds. The last upstream gets all the time it needs.
  if (others.length > 0) upstream.setTimeout(CONNECT_TIMEOUT_MS, () => upstream.destroy(new Error("timeout")));
  upstream.once("connect", () => {
    upstream.setTimeout(0).off("error", next).on("error", () => client.destroy());
    client.once("close", () => upstream.destroy());
    client.pipe(upstream).pipe(client);
  });
}
