/** Stands for the internet. It takes uploads, and a GET responds with the bytes uploaded to that path, by sender. */
import { createServer } from "node:http";

const bytesByPath = new Map<string | undefined, Record<string, number>>();

createServer((request, response) => {
  const bytes = bytesByPath.get(request.url) ?? {};
  bytesByPath.set(request.url, bytes);
  const sender = request.socket.remoteAddress ?? "";
  request.on("data", (chunk: Buffer) => (bytes[sender] = (bytes[sender] ?? 0) + chunk.length));
  request.on("end", () => response.end(JSON.stringify(bytes)));
}).listen(80, "0.0.0.0");
