/**
 * Serves the benchmark's API as a Nomad task. A request queries Redis several times in a row, and responds with the
 * address of Redis and the number of bytes exchanged with it. A template keeps that address in the file `db`.
 */
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { connect, type Socket } from "node:net";
import { join } from "node:path";

const QUERIES_PER_REQUEST = 5;
const VALUE = "x".repeat(1_000);

let redis: { address: string; socket: Socket } | undefined;

/** Each reply fits into one packet. */
async function query(socket: Socket, command: string): Promise<void> {
  socket.write(`${command}\r\n`);
  const [reply] = (await once(socket, "data")) as [Buffer];
  if (reply.toString().startsWith("-")) throw new Error(reply.toString());
}

async function respond(): Promise<string> {
  const address = readFileSync(join(process.env["NOMAD_TASK_DIR"] ?? "", "db"), "utf8").trim();
  if (redis?.address !== address || redis.socket.destroyed) {
    redis = { address, socket: connect({ host: address, port: 6379, noDelay: true }).on("error", console.error) };
    await query(redis.socket, `SET item ${VALUE}`);
  }
  const { socket } = redis;
  const before = socket.bytesRead + socket.bytesWritten;
  for (let i = 0; i < QUERIES_PER_REQUEST; i++) await query(socket, "GET item");
  return `${address} ${socket.bytesRead + socket.bytesWritten - before}`;
}

createServer((_, response) => {
  respond().then(
    (body) => response.end(body),
    (error: unknown) => response.writeHead(503).end(String(error)),
  );
}).listen(Number(process.env["NOMAD_PORT_http"]));
