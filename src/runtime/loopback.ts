import { BlockList, isIP } from "node:net";

const LOOPBACK = new BlockList();
LOOPBACK.addSubnet("127.0.0.0", 8, "ipv4"); // This also matches ::ffff:127.0.0.0/104.
LOOPBACK.addAddress("::1", "ipv6");

/** Returns true for 127.0.0.0/8, its IPv4-mapped form, ::1 and `localhost` (RFC 6761). `host` must have no brackets. */
export function isLoopback(host: string): boolean {
  const family = isIP(host);
  if (family === 0) return host.toLowerCase().replace(/\.$/, "") === "localhost";
  return LOOPBACK.check(host, family === 6 ? "ipv6" : "ipv4");
}
