/**
 * Sends single packets from one probe socket. Each argument is an address to send to, or else a shell command to run.
 * For each packet it prints the error's code, "unknown", or whether the departure is "within" the send call.
 */
import { execSync } from "node:child_process";
import { isIP } from "node:net";
import { loadLibc } from "../../src/sidecar/probe/stamp/libc.js";
import { UdpSocket } from "../../src/sidecar/probe/stamp/udp-socket.js";

const socket = await UdpSocket.open({ address: "0.0.0.0", port: 0, libc: loadLibc(), onMessage: () => {} });

function send(address: string): string {
  let error: string | undefined;
  const calledNs = process.hrtime.bigint();
  const leftNs = socket.send(Buffer.alloc(112), { address, port: 8862 }, (code) => (error = code));
  if (typeof leftNs !== "bigint") return error ?? String(leftNs);
  return leftNs >= calledNs && leftNs <= process.hrtime.bigint() ? "within" : `off by ${leftNs - calledNs} ns`;
}

for (const step of process.argv.slice(2)) {
  if (isIP(step)) console.log(send(step));
  else execSync(step, { timeout: 30_000 });
}
await socket.close();
